"""Takes the pictures of the manual: the dashboards of a server with a failing flow, and of a store.

make pictures
"""

from __future__ import annotations

import asyncio
import logging
import time
from pathlib import Path

from holon_actors import ActorSystem, Engine
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import HttpServer
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.viz import Dashboard
from tests.durable.outage import Shop
from tests.examples.pages import REPOSITORY
from tests.viz.dashboard.application import FLOWS, send_requests
from tests.viz.dashboard.browser import opened
from tests.viz.dashboard.team import fail, served

__all__ = ["FOLDER", "take_outage_pictures", "take_pictures"]

FOLDER = REPOSITORY / "docs" / "images"
THEMES = ("light", "dark")


async def take_pictures(folder: Path, history_s: float = 60.0) -> list[Path]:
    """Return the pictures, which are in the folder. Their charts show `history_s` seconds."""
    async with (
        ActorSystem("shop", slow_handler=600) as system,
        Engine(system=system, name="shop") as engine,
        HttpServer(flows=FLOWS, engine=engine) as server,
        Dashboard(system) as dashboard,
    ):
        requests = asyncio.create_task(send_requests(server.address, history_s / 2))
        try:
            await asyncio.sleep(history_s)
            return await _pictures(dashboard.address, folder, requests)
        finally:
            requests.cancel()
            await asyncio.wait((requests,))


async def _pictures(address: str, folder: Path, requests: asyncio.Task[None]) -> list[Path]:
    paths = []
    async with opened(1280, 700) as page:
        await page.goto(address)
        await page.locator(".flow-list .tag.bad").first.wait_for()
        await page.get_by_text("Flow checkout").wait_for()
        for name in ("dashboard", "dashboard-call"):
            for theme in THEMES:
                await page.emulate_media(color_scheme=theme)
                paths.append(folder / f"{name}-{theme}.png")
                await page.screenshot(path=paths[-1])
            if name == "dashboard":
                requests.cancel()  # newer failures would replace the call before it is opened
                await page.get_by_text("Flow checkout").click()
                await page.click(".cause a")
                await page.wait_for_selector(".waterfall")
                await page.mouse.move(0, 0)
                # The paths of a checkout do not belong in the manual.
                await page.evaluate(_WITHOUT_PATH, f"{REPOSITORY}/tests/viz/dashboard/")
    return paths


async def take_outage_pictures(folder: Path) -> None:
    """Show an outage of the last quarter of an hour. The store's clock skips the minutes."""
    failures = [4, 19, 38, 45, 41, 52, 47, 44, 50, 43, 48, 39, 42, 21]
    minutes_ago = 55
    store = MemoryStore(lambda: time.time() - 60 * minutes_ago)
    while minutes_ago:
        minutes_ago -= 1
        first = 100 * (100 - minutes_ago)
        async with DurableEngine(store, Shop().flows) as engine:
            if minutes_ago % 8 == 0:
                await fail(engine, "charge", [-first - 99])
            if minutes_ago < len(failures):
                await fail(engine, "charge", range(first, first + failures[-1 - minutes_ago]))
                await fail(engine, "refund", [first])
    async with served(store) as address, opened(1280, 580) as page:
        await page.goto(f"{address}/login/control")
        await page.get_by_text("533 jobs of charge").click()
        await page.get_by_text("Failures over time").wait_for()
        await page.mouse.move(0, 0)
        for theme in THEMES:
            await page.emulate_media(color_scheme=theme)
            await page.screenshot(path=folder / f"dashboard-errors-{theme}.png")


_WITHOUT_PATH = """(path) => {
  for (const each of document.querySelectorAll("#view dd, #view pre"))
    each.textContent = each.textContent.replaceAll(path, "/srv/shop/");
}"""

if __name__ == "__main__":
    logging.disable()  # each failed call would be logged
    asyncio.run(take_pictures(FOLDER))
    asyncio.run(take_outage_pictures(FOLDER))
