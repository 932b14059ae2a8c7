"""The dashboard within a web application, behind that application's login."""

import httpx
import pytest

from holon_actors import ConfigError, flow
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from holon_actors.viz import dashboard_app
from tests.durable.kit import CountingStore
from tests.durable.outage import Shop, until_count
from tests.viz.dashboard.browser import missing, opened
from tests.viz.dashboard.orders import HOSTILE
from tests.viz.dashboard.team import fail, served, site_of
from tests.viz.dashboard.test_store_page import REQUIRED, confirm, press, shows

COMMAND = "api/store/command"
SUSPEND = {"do": "suspend", "flow": "charge"}


def client_of(store, authorize):
    transport = httpx.ASGITransport(site_of(store, authorize))
    return httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1/ops/jobs/")


def test_authorize_is_required():
    with pytest.raises(ConfigError, match="authorize"):
        dashboard_app(":memory:", authorize=None)


@pytest.mark.parametrize("authorize", [lambda _: None, lambda _: True, lambda scope: scope["user"]])
async def test_any_other_outcome_of_authorize_denies_every_path(authorize):
    async with client_of(":memory:", authorize) as client:
        for path in ("", "page.js", "control", "api/facts", "api/store/jobs", "missing"):
            assert (await client.get(path)).status_code == 403


async def test_each_request_has_the_rights_that_authorize_returns_for_it():
    async def authorize(_):
        return rights

    @flow
    async def charge(card: str) -> None: ...

    store = CountingStore()
    async with DurableEngine(store, [charge]) as engine:
        await engine.execute(charge, "private", id="a")
    async with client_of(store, authorize) as client:
        for rights, status in (("control", 200), ("read", 403)):
            values = await client.get("api/store/values?id=a")
            assert ("private" in values.text) == (rights == "control")
            assert (await client.post(COMMAND, json=SUSPEND)).status_code == status
        assert "frame-ancestors 'none'" in (await client.get("")).headers["content-security-policy"]


async def test_only_a_valid_command_from_the_same_origin_is_carried_out():
    store = CountingStore()
    async with client_of(store, lambda _: "control") as client:
        for headers in (
            {"Origin": "http://127.0.0.1:1"},
            {"Origin": "null"},
            {"Sec-Fetch-Site": "same-site"},
            {"Sec-Fetch-Site": "cross-site"},
            {"Content-Type": "text/plain"},
        ):
            assert (await client.post(COMMAND, json=SUSPEND, headers=headers)).status_code == 403
        assert (await client.get(COMMAND)).status_code == 405
        assert (await client.post(COMMAND, json=[])).status_code == 400
        assert (await client.post(COMMAND, json="x" * 2_000_000)).status_code == 413
        assert store.commits == 0
        await client.post(COMMAND, json=SUSPEND, headers={"Origin": "http://127.0.0.1"})
    assert await DurableEngine(store).suspended() == ["charge"]


async def test_a_store_that_is_created_after_the_start_is_shown(tmp_path):
    store = store_at(tmp_path / "jobs.db", create=False)
    async with client_of(store, lambda _: "read") as client:
        assert "unreachable" in (await client.get("api/store/jobs")).json()
        async with DurableEngine(tmp_path / "jobs.db"):
            assert (await client.get("api/store/jobs")).json()["jobs"] == []
    store.close()


@pytest.mark.services("browser")
@pytest.mark.timeout(180)
@pytest.mark.skipif(missing() is not None and not REQUIRED, reason=missing() or "")
async def test_an_operator_logs_in_and_repairs_an_outage_in_three_clicks(tmp_path):
    @flow
    async def mail():
        raise ValueError(f"{HOSTILE}\n" * 20)

    shop = Shop()
    store = store_at(tmp_path / "jobs.db")
    async with (
        DurableEngine(store, [*shop.flows, mail]) as engine,
        served(store) as address,
        opened(expected="status of 40") as page,
    ):
        await fail(engine, "charge", [*range(490, 550), -1, -2])
        await fail(engine, "refund", range(3))
        await engine.submit(mail, key="a customer", tags=["march", "newsletter"])
        assert (await page.goto(f"{address}/ops/jobs/")).status == 403
        await page.goto(f"{address}/login/control")
        await shows(page, "ValueError")
        heights = await page.locator("#view tbody tr").evaluate_all(
            "rows => rows.map(row => row.offsetHeight)"
        )
        assert max(heights) < 40
        await page.get_by_label("Error contains").fill("DECLINED")
        await page.locator("#view tbody tr").nth(2).wait_for(state="detached")
        await page.get_by_label("Finished before").fill("2020-01-01T00:00")
        await page.get_by_text("No job matches.").wait_for()

        shop.is_down = False
        await page.get_by_role("link", name="60 jobs of charge have failed").click()
        await shows(page, "Failures over time")
        await page.get_by_role("button", name="Resume").first.click()
        await confirm(page, "Resume 60 jobs")
        await until_count(engine, 60, status="done")
        assert shop.calls.count(-1) == 1

        await press(page, "Retry now")
        await confirm(page, "Retry 3 jobs")
        await until_count(engine, 63, status="done")
        await page.get_by_role("button", name="Retry now").wait_for(state="detached")
        await page.get_by_role("row", name="declined").get_by_text("Suspend flow").click()
        await confirm(page, "Suspend flow")
        await page.get_by_role("link", name="Flow charge is suspended").click()
        await page.get_by_text("No job matches.").wait_for()
        await press(page, "Unsuspend flow")
        await confirm(page, "Unsuspend flow")
        await page.get_by_text("The flow is unsuspended.").wait_for()
        assert await engine.suspended() == []


@pytest.mark.full
@pytest.mark.services("browser")
@pytest.mark.timeout(180)
@pytest.mark.skipif(missing() is not None and not REQUIRED, reason=missing() or "")
async def test_an_expired_login_clears_the_page_until_the_user_logs_in_again():
    @flow
    async def charge(card: str) -> None: ...

    store = CountingStore()
    async with DurableEngine(store, [charge]) as engine:
        await engine.execute(charge, "private", id="first")
    async with served(store) as address, opened(expected="status of 40") as page:
        await page.goto(f"{address}/login/control")
        await page.get_by_role("link", name="first", exact=True).click()
        await shows(page, "private")
        await page.context.clear_cookies()
        await page.get_by_text("Are you logged in?").wait_for()
        assert (
            await page.inner_text("main") == "You may not open this dashboard. Are you logged in?"
        )
        await page.context.add_cookies([{"name": "rights", "value": "read", "url": address}])
        await shows(page, "first")
        assert "private" not in await page.inner_text("main")
        assert await page.inner_text("#state") == "live"
