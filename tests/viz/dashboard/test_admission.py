"""A dashboard that cannot tell who connects asks for a token."""

import re

import httpx
import pytest

from holon_actors import ActorSystem
from holon_actors.viz.dashboard import Dashboard, admission

pytestmark = pytest.mark.system


@pytest.fixture
async def browser(monkeypatch):
    monkeypatch.setattr(admission, "_CONNECTIONS", ())
    async with (
        ActorSystem("shop") as system,
        Dashboard(system, tokens=["control"]) as dashboard,
        httpx.AsyncClient(base_url=dashboard.address, follow_redirects=True) as client,
    ):
        yield client


@pytest.mark.parametrize("path", ["/", "/?token=", "/?token=wrong", "/api/facts", "/news"])
async def test_without_a_valid_token_nothing_is_shown(browser, path):
    response = await browser.get(path)
    assert response.status_code == 403
    assert "needs a token" in response.text


async def test_the_logged_link_allows_reading_but_no_changes(browser, caplog):
    (warning,) = [record for record in caplog.get_records("setup") if "token" in record.message]
    page = await browser.get(re.search(r"http\S+", warning.message)[0])
    assert "token" not in str(page.url)
    assert (await browser.get("/api/facts")).json()["system"]
    assert not (await browser.get("/control")).json()["allowed"]


async def test_a_control_token_admits_too(browser):
    response = await browser.get("/control", headers={"Authorization": "Bearer control"})
    assert response.json()["allowed"]
