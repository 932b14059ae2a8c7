"""A server with traces and metrics does not grow with the calls and jobs that it has handled.

`make soak` runs 250,000 of each. `HOLON_MEMORY_ROUNDS` sets another number, and `-s` shows the
measurements.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import aiohttp
import pytest

from tests.support.collector import collecting
from tests.support.soak import SOAK

pytestmark = [pytest.mark.system, pytest.mark.full]

# The lists of recent calls and spans fill up during the first 2,000.
ROUNDS = int(os.environ.get("HOLON_MEMORY_ROUNDS") or (250_000 if SOAK else 3_000))
PARTS = 10 if ROUNDS > 10_000 else 3
CALLERS = 20
# Blocks that do not depend on the number of rounds. In a long run, a page of expired jobs may be in
# memory during a measurement, and the statistics of recent calls fill up.
BLOCKS_MAX = 15_000 if ROUNDS > 10_000 else 2_000

SOURCE = """
import gc, sys
from dataclasses import dataclass
import psutil
from holon_actors import flow
from holon_actors.durable import Entity

@dataclass
class Count:
    value: int = 0

class Counter(Entity[Count]):
    def receive(self, message, sender):
        self.state.value += 1

@flow
async def _charge(number: int) -> int:
    return number

@flow
async def call(number: int) -> int:
    if number % 10 == 0:
        await Counter.ref(str(number % 100)).ask(1)
    return number

@flow(durable=True)
async def job(number: int) -> int:
    if number % 10 == 0:
        await Counter.ref(str(number % 100)).send(1)
    if number % 100 == 0:
        raise ValueError(number)
    return await _charge(number)

@flow
async def memory() -> tuple[int, int]:
    gc.collect()
    return sys.getallocatedblocks(), psutil.Process().memory_info().rss
"""


class Exports:
    """Finds out when a trace has been exported, and so all spans before it."""

    def __init__(self) -> None:
        self.trace_id = os.urandom(16)
        self.has_arrived = threading.Event()

    def take(self, body: bytes) -> None:
        if self.trace_id in body:
            self.has_arrived.set()

    async def wait(self, http: aiohttp.ClientSession) -> None:
        self.trace_id = os.urandom(16)
        self.has_arrived.clear()
        headers = {"traceparent": f"00-{self.trace_id.hex()}-{'1' * 16}-01"}
        await post(http, "/call", 1, headers)
        assert await asyncio.to_thread(self.has_arrived.wait, 120)


async def post(http, path, value=None, headers=None):
    async with http.post(path, json=value, headers=headers) as response:
        return response.status, await response.json(content_type=None)


async def least_memory(http, exports) -> list[int]:
    """Return the least of three measurements, as the exporter may still hold a batch of spans."""
    measured = []
    for _ in range(3):
        await exports.wait(http)
        _, memory = await post(http, "/memory")
        measured.append(memory)
    return min(measured)


async def work(http, numbers) -> None:
    for number in numbers:
        assert await post(http, "/call", number) == (200, number)
        status, _ = await post(http, "/job", number, {"Prefer": "wait=60"})
        assert status == (200 if number % 100 else 500)


@contextmanager
def serving(directory: Path, *options: str) -> Iterator[str]:
    """Run a server during the block, and yield its URL."""
    (directory / "app.py").write_text(SOURCE)
    command = [sys.executable, "-m", "holon_actors", "serve", str(directory / "app.py")]
    command += ["--http", "0", "--json", "--log-level", "error", "--retention", "1min", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            yield json.loads(process.stdout.readline())["http"]
        finally:
            process.terminate()


@pytest.mark.timeout(300 + ROUNDS // 25)
async def test_memory_is_level_with_traces_and_metrics(tmp_path, store_url) -> None:
    exports = Exports()
    per_part = ROUNDS // PARTS
    measured = []
    with (
        collecting(take=exports.take) as collector,
        serving(
            tmp_path, "--store", store_url, "--traces", collector.url, "--trace-sample=1"
        ) as url,
    ):
        async with aiohttp.ClientSession(url) as http:
            for part in range(PARTS):
                async with http.get("/metrics") as response:
                    assert "holon_" in await response.text()
                numbers = iter(range(part * per_part, (part + 1) * per_part))
                await asyncio.gather(*(work(http, numbers) for _ in range(CALLERS)))
                blocks, rss = await least_memory(http, exports)
                measured.append((blocks, rss))
                print(f"{(part + 1) * per_part:>9,} rounds: {blocks:,} blocks, {rss / 1e6:.1f} MB")  # noqa: T201
    first = PARTS // 2
    rounds = (PARTS - 1 - first) * per_part
    (blocks_before, rss_before), (blocks, rss) = measured[first], measured[-1]
    assert blocks - blocks_before < BLOCKS_MAX + rounds / 20
    assert rss - rss_before < 10e6
