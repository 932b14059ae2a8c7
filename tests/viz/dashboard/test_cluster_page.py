"""An operator looks at the jobs and workers of a coordinator, in a real browser."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.viz import Dashboard
from tests.viz.dashboard.browser import AXE, opened, violations
from tests.viz.dashboard.test_page import HOSTILE, pytestmark, sees

__all__ = ["pytestmark"]


@flow(name="invert")
def invert(number: int) -> float:
    return 1 / number


@flow(name="invert")
def invert_as_before(number: int) -> float:
    return 2 / number


@pytest.mark.full
async def test_an_operator_finds_the_failed_item_the_live_log_and_the_outdated_worker(
    tmp_path: Path,
) -> None:
    address, release = f"ipc://{tmp_path}/c.sock", asyncio.Queue[None]()

    @flow
    async def chatty(number: int) -> int:
        for line in ("first line", f"then {HOSTILE}"):
            logging.getLogger("shop").warning(line.replace("line", "\x1b[31mline\x1b[0m"))
            await release.get()
        return number

    async with (
        Coordinator(bind=address) as coordinator,
        Worker(join=[address], flows=[invert, chatty], name="ada", labels=["gpu"]),
        Dashboard(coordinator.system) as dashboard,
        opened() as page,
    ):

        async def is_accessible() -> None:
            assert await page.locator("img[src=x]").count() == 0
            assert not AXE.exists() or await violations(page) == []

        with pytest.raises(ZeroDivisionError):
            await (await coordinator.submit(invert, 0, id=f"a/b?{HOSTILE}"))
        running = await coordinator.submit(chatty, 1, id="report")
        await page.goto(dashboard.address)
        await page.locator("#findings").get_by_text("(invert) failed").click()
        await sees(page, "return 1 / number", "#view")
        assert "holon_actors/flows" not in await page.inner_text(".traceback")
        await is_accessible()

        await page.get_by_role("link", name="All jobs").click()
        await page.get_by_role("searchbox", name="Search by job").fill("CHAT")
        await page.locator("#view").get_by_text("a/b?").wait_for(state="detached")
        await page.wait_for_url("**/#/jobs?q=CHAT")
        await is_accessible()
        await page.get_by_role("link", name="report").click()
        await sees(page, "first line", "#view")
        release.put_nowait(None)
        await sees(page, f"then {HOSTILE}", "#view")
        assert await page.locator("#view").get_by_text("first line").count() == 1
        release.put_nowait(None)
        assert await running == 1

        async with Worker(join=[address], flows=[invert_as_before], name="bob"):
            await page.get_by_text("Workers run different code for invert").click()
            await sees(page, "code differs", "#view")
            await page.get_by_role("link", name="ada", exact=True).click()
            await page.reload()
            await sees(page, "Worker ada", "#view")
            await sees(page, "gpu", "#view")
            await sees(page, "Workers run different code for invert", "#findings")
            await is_accessible()
        await page.get_by_text("Workers run different code for invert").wait_for(state="detached")
