"""The views of a store in a real browser."""

from __future__ import annotations

import os

import pytest

from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from holon_actors.viz import Dashboard
from tests.viz.dashboard.browser import AXE, missing, opened, violations
from tests.viz.dashboard.conftest import TOKEN
from tests.viz.dashboard.orders import HOSTILE, SECRET, Cart, Switched, changed_job, running

REQUIRED = os.environ.get("HOLON_REQUIRE_SERVICES") == "1"

pytestmark = [
    pytest.mark.services("browser"),
    pytest.mark.timeout(180),
    pytest.mark.skipif(missing() is not None and not REQUIRED, reason=missing() or ""),
]


async def unlock(page):
    await page.get_by_role("button", name="Unlock control").click()
    await page.get_by_label("Token").fill(TOKEN)
    await page.keyboard.press("Enter")


async def confirm(page, verb):
    await page.get_by_role("dialog").get_by_role("button", name=verb, exact=True).click()


async def press(page, verb):
    await page.locator("#view").get_by_role("button", name=verb, exact=True).click()


async def shows(page, text):
    """Wait for a text in the view, which must then be accessible."""
    await page.locator("#view").get_by_text(text).first.wait_for()
    assert not await page.locator("#view img").count()
    if AXE.exists() or REQUIRED:
        assert await violations(page) == []


async def has_status(page, status):
    await page.locator(".properties .tag").get_by_text(status).wait_for()


async def test_an_operator_finds_paused_and_failed_jobs_and_continues_them(tmp_path):
    path, broken = tmp_path / "store.db", set()
    async with (
        running(path, broken) as engine,
        Dashboard(store=path, tokens=[TOKEN]) as dashboard,
        opened() as page,
    ):
        await page.goto(dashboard.address)
        await page.locator("#attention").get_by_role("link", name="invoice-1").click()
        await shows(page, "What to do")
        assert SECRET not in await page.content()
        assert not await page.get_by_role("button", name="Resume").count()
        broken.clear()
        await unlock(page)
        await press(page, "Resume")
        await confirm(page, "Resume")
        await has_status(page, "done")
        await page.get_by_role("group", name="Result").get_by_text(SECRET).wait_for()

        await page.get_by_role("link", name="Durable jobs").click()
        await page.get_by_role("link", name="failed 1").click()
        await shows(page, f"no such address: {HOSTILE}")
        await page.locator("#view").get_by_role("link", name="refund-1").click()
        await page.get_by_role("group", name="Traceback").get_by_text("in ship").wait_for()
        await press(page, "Resume")
        await confirm(page, "Resume")
        await page.get_by_role("dialog").get_by_text("ran after the failure").wait_for()
        await confirm(page, "Force resume")
        await has_status(page, "done")

        await page.goto(f"{dashboard.address}/#/store/jobs/order-1")
        await press(page, "Send event")
        await page.get_by_label("Value, as JSON").fill('{"by": "ada"}')
        await shows(page, "attempt 3")
        await confirm(page, "Send")
        assert await engine.job("order-1") == {"by": "ada"}

        await engine.submit("unknown", id=f"{HOSTILE}2")
        await page.get_by_role("link", name="Durable jobs").click()
        await page.get_by_role("searchbox", name="Job ID").fill(f"{HOSTILE}2")
        await page.get_by_text("By ID").wait_for()
        await page.reload()
        await page.locator("#view td a").click()
        await press(page, "Cancel job")
        await confirm(page, "Cancel job")
        await has_status(page, "cancelled")

        await engine.submit("unknown", id="stuck")
        await page.get_by_role("link", name="Durable jobs").click()
        await page.get_by_role("searchbox", name="Job ID").fill("stuck")
        await page.locator("#view td a", has_text="stuck").click()
        await press(page, "Terminate job")
        await confirm(page, "Terminate job")
        await has_status(page, "cancelled")

        async with changed_job(path) as job:
            await page.locator("#attention").get_by_text("(flow-changed)").click()
            await press(page, "Force resume")
            await confirm(page, "Force resume")
            await has_status(page, "done")
            assert await job == "new"


@pytest.mark.full
async def test_an_operator_forks_a_job_with_control_rights_and_force(tmp_path):
    path, charge = tmp_path / "store.db", flow(lambda: 1, name="charge", idempotent=False)
    async with (
        DurableEngine(path, [charge]) as engine,
        Dashboard(store=path, tokens=[TOKEN]) as dashboard,
        opened() as page,
    ):
        await engine.execute(charge, id="first")
        await page.goto(f"{dashboard.address}/#/store/jobs/first")
        await has_status(page, "done")
        assert not await page.get_by_role("button", name="Fork").count()
        await unlock(page)
        await press(page, "Fork")
        await page.get_by_label("Step: its name").fill("0")
        await page.get_by_label("New ID").fill("second")
        await confirm(page, "Fork")
        await confirm(page, "Force fork")
        await page.get_by_role("link", name="second").click()
        await shows(page, "Fork of")
        assert await engine.job("second") == 1


@pytest.mark.full
async def test_an_operator_replays_a_dead_letter_after_an_outage(tmp_path, monkeypatch):
    store = Switched(store_at(tmp_path / "store.db"))
    async with (
        running(store.store, set()),
        Dashboard(store=store, tokens=[TOKEN]) as dashboard,
        opened(390, 800, color_scheme="dark") as page,
    ):
        store.is_off = True
        await page.goto(f"{dashboard.address}/#/store/schedules")
        await page.locator("#attention").get_by_text("connection refused").wait_for()
        assert await page.get_by_text("unreachable").count() == 1
        store.is_off = False
        await shows(page, "yearly")
        await page.get_by_role("link", name="Engines").click()
        await page.locator("#view").get_by_text("Cart").first.wait_for()
        await unlock(page)
        await page.locator("#attention").get_by_role("link", name="1 dead letter").click()
        await shows(page, "sold out")
        monkeypatch.setattr(Cart, "sold_out", ())
        await press(page, "Replay")
        await confirm(page, "Replay")
        await page.get_by_text("There are no dead letters.").wait_for()
        for name in ("Keys", "Cart", HOSTILE):
            await page.get_by_role("link", name=name, exact=True).click()
        await shows(page, "gift for lamp")
        assert await page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    store.close()
