"""examples/django_shop: its own tests, and its site with a real worker."""

import shutil
from contextlib import suppress

import httpx
import pytest

from tests.examples.pages import REPOSITORY
from tests.integrations.django.kit import Project, each_django_and_database
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(400), pytest.mark.matrix]


def shop(directory, store_url, django="installed"):
    databases = shutil.ignore_patterns("shop.sqlite3*", "holon.db*")
    shutil.copytree(REPOSITORY / "examples/django_shop", directory / "shop", ignore=databases)
    database = store_url if store_url.startswith("postgresql") else ""
    return Project(directory / "shop", django, SHOP_DATABASE=database)


@pytest.mark.full
@each_django_and_database
def test_its_own_tests_pass(django, store_url, tmp_path):
    shop(tmp_path, store_url, django).run_tests(".", with_plugins=True)


@pytest.mark.full
async def test_one_command_runs_the_site_and_its_jobs(store_url, tmp_path):
    project, (port,) = shop(tmp_path, store_url), free_ports(1)

    def shows(path, text):
        with suppress(httpx.ConnectError):
            return text in browser.get(path).text

    def post(path, **form):
        return browser.post(path, data=form | {"csrfmiddlewaretoken": browser.cookies["csrftoken"]})

    with (
        project.running("manage.py", "demo", "--port", port) as demo,
        httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=60) as browser,
    ):
        try:
            await until(lambda: shows("/acme/", "Orders: 0"), 60)
            orders = [
                post("/acme/orders", product="anvil", email="a@example.com") for _ in range(4)
            ]
            assert [each.status_code for each in orders] == [302, 302, 302, 409]
            page = post("/acme/imports", rows="bolt,10,5").headers["location"]
            await until(lambda: shows(page, '<progress value="1" max="1">'), 60)
            await until(lambda: shows("/acme/", "Revenue: 7500 cents"))
            await until(lambda: shows("/acme/", "order 3 booked"))
        finally:
            demo.terminate()
            code = demo.wait(60)
    assert code == 0
    listed = project.run("manage.py", "holon", "jobs", "--json")
    assert "order 3" in listed
    assert "order 4" not in listed
