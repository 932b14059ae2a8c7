"""The private names of Celery still exist, and do what Holon expects."""

from importlib.metadata import version

import pytest
from celery import Celery
from celery.backends.base import Backend

from holon_actors.integrations.celery import use_holon
from holon_actors.integrations.celery.task_store import TaskStore

pytestmark = pytest.mark.slow


def test_an_application_that_has_been_used_switches_to_the_store():
    with Celery(broker="memory://", backend="cache+memory://", set_as_current=False) as app:
        app.send_task("before")
        use_holon(app, store=":memory:")
        result = app.send_task("after")
        assert [job.flow for job in TaskStore.of(app).jobs.jobs()] == ["after"]
        assert result.backend.as_uri() == "holon://"

        app.backend.mark_as_done(result.id, 1)
        saved = app.GroupResult("group", [result]).save()
        assert app.GroupResult.restore("group").get(timeout=30) == [1]
        saved.delete()
        result.forget()
        assert app.GroupResult.restore("group") is None
        assert result.state == "PENDING"


def test_a_missing_name_is_reported_with_the_version_of_celery(monkeypatch):
    monkeypatch.delattr(Backend, "_get_result_meta")
    with pytest.raises(ImportError, match=f"celery {version('celery')}"):
        use_holon(Celery(set_as_current=False))
