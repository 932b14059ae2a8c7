"""The schedules of a store, in a browser."""

import asyncio

import pytest

from holon_actors.durable import DurableEngine, Schedule
from holon_actors.viz import Dashboard
from tests.viz.dashboard.test_store_page import opened, pytestmark, shows

__all__ = ["pytestmark"]


@pytest.mark.full
async def test_stored_schedules_are_paged_searched_and_shown_as_text(tmp_path):
    names = ["<img src=x>", *(f"report-{at:03}" for at in range(120))]
    async with (
        DurableEngine(tmp_path / "store.db") as client,
        Dashboard(store=tmp_path / "store.db") as dashboard,
        opened(1280, 800) as page,
    ):
        await asyncio.gather(
            *(client.put_schedule(Schedule("report", name=name, every="1d")) for name in names)
        )
        await page.goto(f"{dashboard.address}/#/store/schedules")
        await shows(page, "<img src=x>")
        assert await page.get_by_text("no running engine has its flow").count() == 100
        await page.get_by_role("link", name="Next").click()
        await shows(page, "report-119")
        await page.get_by_label("Name begins with").fill("report-05")
        await shows(page, "report-059")
        assert await page.get_by_text("no running engine has its flow").count() == 10
