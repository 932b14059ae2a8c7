"""How fast the page of `holon dashboard --store` is, with a million finished jobs in SQLite.

    python -m benchmarks.dashboard_store

Each run has a new headless Chromium, so nothing is cached. It prints the medians.
"""

import asyncio
import shutil
import statistics
import subprocess
import sys
import tempfile
from time import perf_counter
from typing import Any

from benchmarks.dashboard import PAINT, REPEATS

JOBS = 1_000_000


async def until_rows_change(page: Any, action: Any) -> float:
    """Return the milliseconds from an action until the table begins with another job."""
    first = "document.querySelector('#view td')?.textContent"
    before, began = await page.evaluate(first), perf_counter()
    await action
    await page.wait_for_function(f"(before) => ({first} ?? before) !== before", arg=before)
    return 1e3 * (perf_counter() - began)


async def look(address: str) -> dict[str, float]:
    """Open the list of jobs, go to its next page, and search."""
    from playwright.async_api import async_playwright

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox"]
        )
        page = await browser.new_page()
        rows_ms = await until_rows_change(page, page.goto(address))
        found = {
            "first paint, ms": await page.evaluate(PAINT),
            "first jobs shown, ms": rows_ms,
            "next page, ms": await until_rows_change(
                page, page.get_by_role("link", name="Next").click()
            ),
            "search, ms": await until_rows_change(
                page, page.get_by_label("Job ID begins with").fill("7f")
            ),
        }
        await browser.close()
    return found


def main() -> None:
    """Measure and print."""
    from tests.durable.test_large_stores import fill

    with tempfile.TemporaryDirectory() as directory:
        store = f"{directory}/store.db"
        asyncio.run(fill(store, JOBS))
        command = [sys.executable, "-m", "holon_actors", "dashboard", "--store", store]
        with subprocess.Popen(
            [*command, "--port", "0"], stdout=subprocess.PIPE, text=True
        ) as shown:
            try:
                assert shown.stdout is not None
                address = shown.stdout.readline().split()[-1]
                measured = [asyncio.run(look(address)) for _ in range(REPEATS)]
            finally:
                shown.terminate()
    for name in measured[0]:
        print(f"{name:<24} {statistics.median(each[name] for each in measured):8.1f}")


if __name__ == "__main__":
    main()
