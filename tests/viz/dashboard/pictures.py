"""Takes the pictures of the manual: `examples/shop.py`, as its dashboard shows it.

make pictures
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from holon_actors import ActorSystem
from holon_actors.viz import Dashboard
from tests.examples.pages import REPOSITORY
from tests.viz.dashboard.browser import opened

__all__ = ["FOLDER", "take_pictures"]

FOLDER = REPOSITORY / "docs" / "images"


async def take_pictures(folder: Path) -> list[Path]:
    """Return the pictures, which are in the folder."""
    code: dict[str, Any] = {"__name__": "shop"}
    source = REPOSITORY / "examples" / "shop.py"
    exec(compile(await asyncio.to_thread(source.read_text), "examples/shop.py", "exec"), code)
    async with ActorSystem("shop") as system, Dashboard(system) as dashboard:
        business = asyncio.create_task(code["run_shop"](system))
        taken = [await _picture(dashboard.address, theme, folder) for theme in ("light", "dark")]
        business.cancel()
        await asyncio.wait((business,))
        for actor in system.snapshot():
            if actor.path == "/user/mailer":
                system.ref(f"holon://shop{actor.path}").kill()
    return taken


async def _picture(address: str, theme: Any, folder: Path) -> Path:
    path = folder / f"dashboard-{theme}.png"
    async with opened(1440, 1240, color_scheme=theme, bypass_csp=True) as page:
        await page.goto(address)
        await page.locator("#findings").get_by_text("failed").first.wait_for()
        await page.get_by_text("/user/mailer has been handling str for").click()
        await page.locator("#detail").get_by_text("await asyncio.Event().wait()").wait_for()
        # So many looks, until the charts show something.
        await page.wait_for_function(
            "document.querySelector('.tile .line').points.numberOfItems >= 8", timeout=60_000
        )
        await page.evaluate("document.activeElement.blur(); scrollTo(0, 0)")
        await page.screenshot(path=path)
    return path


if __name__ == "__main__":
    asyncio.run(take_pictures(FOLDER))
