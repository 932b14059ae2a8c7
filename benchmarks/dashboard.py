"""What the dashboard of a system with 10,000 actors costs, and how fast its page is.

    python -m benchmarks.dashboard

1,000 of the actors change each second. The system runs in a process of its own: without a
dashboard, then with one and a page that is open in a headless Chromium. It prints the medians.
"""

import asyncio
import shutil
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import psutil

from holon_actors import Actor, ActorSystem
from holon_actors.viz import Dashboard

ACTORS = 10_000
CHANGES_PER_S = 1_000
WATCHED_S = 15.0
REPEATS = 3
_TICKS_PER_S = 20

# Counts the frames that the browser draws, and the time between them.
_FRAMES = """
async (seconds) => {
  const times = [];
  const end = performance.now() + seconds * 1e3;
  while (performance.now() < end) times.push(await new Promise(requestAnimationFrame));
  return times.slice(1).map((time, index) => time - times[index]);
}
"""
# Notes when the first actors are in the page.
_NOTE_ROWS = """
new MutationObserver((_, observer) => {
  if (document.querySelectorAll(".rows [role=row]").length < 5) return;
  window.rowsAt = performance.now();
  observer.disconnect();
}).observe(document, { childList: true, subtree: true });
"""
PAINT = "performance.getEntriesByName('first-contentful-paint')[0].startTime"


class Counter(Actor):
    """Counts its messages."""

    def __init__(self) -> None:
        self.count = 0

    def receive(self, message: object, sender: object) -> None:
        self.count += 1


async def serve(shown: bool) -> None:
    """Run the system, and print the address of its page or an empty line."""
    async with ActorSystem("bench") as system:
        actors = [system.spawn(Counter) for _ in range(ACTORS)]
        dashboard = Dashboard(system)
        if shown:
            await dashboard.start()
        print(dashboard.address if shown else "", flush=True)
        at_once = CHANGES_PER_S // _TICKS_PER_S
        first = 0
        while True:
            for actor in actors[first : first + at_once]:
                actor.tell(None)
            first = (first + at_once) % ACTORS
            await asyncio.sleep(1 / _TICKS_PER_S)


@contextmanager
def running(mode: str) -> Iterator[tuple[psutil.Process, str]]:
    """Start this module as the system; yields its process and the address of its page."""
    command = [sys.executable, "-m", "benchmarks.dashboard", mode]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield psutil.Process(process.pid), process.stdout.readline().strip()
        finally:
            process.kill()


def used(process: psutil.Process) -> tuple[float, float]:
    """Return the megabytes and the seconds of CPU time of a process."""
    times = process.cpu_times()
    return process.memory_info().rss / 1e6, times.user + times.system


async def look(address: str) -> dict[str, float]:
    """Open the page, watch it for a while, and return what the browser has measured."""
    from playwright.async_api import async_playwright

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox"]
        )
        page = await browser.new_page()
        await page.add_init_script(_NOTE_ROWS)
        await page.goto(address)
        await page.locator(".rows [role=row]").nth(5).wait_for()
        rows_ms = await page.evaluate("rowsAt")
        frames = sorted(await page.evaluate(_FRAMES, WATCHED_S))
        paint_ms = await page.evaluate(PAINT)
        await browser.close()
    return {
        "first paint, ms": paint_ms,
        "first actors shown, ms": rows_ms,
        "frames per second": len(frames) / WATCHED_S,
        "p99 frame time, ms": frames[int(0.99 * len(frames))],
        "longest frame time, ms": frames[-1],
    }


def measure() -> dict[str, float]:
    """Return one measurement of each number."""
    with running("plain") as (process, _):
        asyncio.run(asyncio.sleep(2))
        before = used(process)
        asyncio.run(asyncio.sleep(WATCHED_S))
        plain = used(process)
    with running("shown") as (process, address):
        asyncio.run(asyncio.sleep(2))
        began = used(process)
        found = asyncio.run(look(address))
        shown = used(process)
    return found | {
        "extra memory, MB": shown[0] - plain[0],
        "CPU without the dashboard, %": 100 * (plain[1] - before[1]) / WATCHED_S,
        "CPU with the page open, %": 100 * (shown[1] - began[1]) / WATCHED_S,
    }


def main() -> None:
    """Measure and print."""
    measured = [measure() for _ in range(REPEATS)]
    for name in measured[0]:
        print(f"{name:<36} {statistics.median(each[name] for each in measured):10.1f}")


if __name__ == "__main__":
    if sys.argv[1:]:
        asyncio.run(serve(sys.argv[1] == "shown"))
    else:
        main()
