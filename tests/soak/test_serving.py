"""A server has calls over HTTP and gRPC for ten minutes, at half the load that it can take. Its
memory and its descriptors stay as they were.

`make soak` does it for ten minutes. `HOLON_SOAK_SECONDS=60` sets another time.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
from asyncio.subprocess import Process
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import psutil
import pytest

from holon_actors.integrations.grpc import GrpcCallError, GrpcClient
from holon_actors.integrations.http import HttpCallError, HttpClient
from holon_actors.serving import Code
from tests.mesh.processes import started
from tests.support.soak import SOAK
from tests.support.waiting import until

SECONDS = float(os.environ.get("HOLON_SOAK_SECONDS") or (600 if SOAK > 1 else 30 * SOAK))
CLIENTS = 8  # of each protocol
CALLS_MIN = 500 if not SECONDS else 0
KEYS = 100  # the store keeps the answer of each for a day
GROWTH_MAX = 16 * 1024 * 1024
FLOWS = """
import asyncio
from dataclasses import dataclass
from holon_actors import flow

@dataclass
class Line:
    name: str
    quantity: int = 1

@flow
async def order(lines: list[Line], wait: float = 0.0) -> dict[str, int]:
    await asyncio.sleep(wait)
    return {line.name: line.quantity for line in lines}
"""
GOOD = {"lines": [{"name": "tea", "quantity": 2}, {"name": "cake"}]}
BAD = {"lines": [{"name": "tea", "quantity": "many"}]}
SLOW = {"lines": [], "wait": 5.0}
Call = Callable[..., Awaitable[object]]


class Load:
    """Clients that call, and then rest for as long as the call took."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.ended = 0

    async def use(self, call: Call) -> None:
        clock = asyncio.get_running_loop().time
        while True:
            began = clock()
            await self._call(call, next(self.numbers))
            self.ended += 1
            await asyncio.sleep(clock() - began)

    async def _call(self, call: Call, number: int) -> None:
        expected = {"tea": 2, "cake": 1}
        if number % 10 == 0:
            assert await _code_of(call("order", BAD, timeout=30.0)) is Code.INVALID_INPUT
        elif number % 100 == 1:
            assert await _code_of(call("order", SLOW, timeout=0.05)) is Code.TIMED_OUT
        elif number % 3 == 0:
            key = f"{number % KEYS}"
            assert await call("order", GOOD, timeout=30.0, idempotency_key=key) == expected
        else:
            assert await call("order", GOOD, timeout=30.0) == expected

    async def go_on(self, seconds: float, calls: int) -> None:
        """Return after so many seconds and calls."""
        enough = self.ended + calls
        await asyncio.sleep(seconds)
        await until(lambda: self.ended >= enough, 60.0)


async def _code_of(calling: Awaitable[object]) -> Code:
    try:
        await calling
    except (HttpCallError, GrpcCallError) as error:
        return error.code
    return Code.OK


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[tuple[Process, dict[str, str]]]:
    file = tmp_path / "orders.py"
    file.write_text(FLOWS)
    process = await started("serve", str(file), "--http=0", "--grpc=0", "--json")
    assert process.stdout is not None
    yield process, json.loads(await process.stdout.readline())
    if process.returncode is None:
        process.kill()
    await process.communicate()


@pytest.mark.full
@pytest.mark.timeout(300 + 2 * SECONDS)
async def test_the_memory_of_a_server_is_flat_at_half_load(
    server: tuple[Process, dict[str, str]],
) -> None:
    process, said = server
    seen = psutil.Process(process.pid)
    load = Load()
    async with HttpClient(said["http"]) as http, GrpcClient(said["grpc"]) as grpc:
        for key in range(KEYS):  # from now on no call finds its key in use
            await http.call("order", GOOD, idempotency_key=f"{key}")
        using = [
            asyncio.create_task(load.use(client.call))
            for client in (http, grpc)
            for _ in range(CLIENTS)
        ]
        try:
            await load.go_on(SECONDS / 10, CALLS_MIN)
            memory, descriptors = seen.memory_info().rss, seen.num_fds()
            await load.go_on(SECONDS, CALLS_MIN)
            assert not any(task.done() for task in using)
            growth = seen.memory_info().rss - memory
            assert growth < GROWTH_MAX, f"{load.ended} calls, {growth / 1024:.0f} KB"
            # Those that time out connect anew.
            await until(lambda: seen.num_fds() <= descriptors + CLIENTS)
        finally:
            for task in using:
                task.cancel()
            await asyncio.gather(*using, return_exceptions=True)
    process.terminate()
    assert await process.wait() == 0
