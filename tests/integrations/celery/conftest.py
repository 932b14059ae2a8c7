from contextlib import ExitStack

import pytest

from tests.integrations.celery.kit import Shop, jobs_of, new_app


@pytest.fixture
def app_with():
    """Return an application of this process with some settings."""
    with ExitStack() as stack:

        def app_with(store=":memory:", **settings):
            app = stack.enter_context(new_app(store, **settings))
            stack.enter_context(jobs_of(app))
            return app

        yield app_with


@pytest.fixture
def shop(request, tmp_path):
    """A shop without workers. It uses SQLite, unless the test has `on_shops`."""
    kind = getattr(request, "param", "sqlite")
    store = str(tmp_path / "jobs.db")
    if "postgres" in kind:
        store = request.getfixturevalue("postgres_url")
    with Shop(store, tmp_path, has_django="django" in kind) as shop:
        yield shop
