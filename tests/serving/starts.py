"""What holds for the start of every server that listens: a suite that each of them inherits.

Each test interrupts the start after every number of iterations of the event loop.
"""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

import psutil
import pytest

from holon_actors import ConfigError, Engine
from tests.support.waiting import until

__all__ = ["Starts"]


def listening() -> set[int]:
    """Return the ports that this process listens at."""
    process = psutil.Process()
    # Before psutil 6 the method has the shorter name.
    found = (getattr(process, "net_connections", None) or process.connections)("tcp")
    return {each.laddr.port for each in found if each.status == psutil.CONN_LISTEN}


async def iterations(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


class Starts:
    """`kind` is the class of the server."""

    kind: Any

    async def test_a_start_that_is_cancelled_leaves_nothing_running(self) -> None:
        before = listening()
        for count in itertools.count(1):
            server = self.kind(flows=[len])
            starting = asyncio.ensure_future(server.start())
            await iterations(count)
            if not starting.cancel():
                await server.stop()
                return
            await asyncio.wait([starting])
            assert starting.cancelled()
            assert not server.ready
            assert server._engine.state in ("new", "closed")
            await until(lambda: listening() <= before)

    async def test_a_stop_during_the_start_leaves_nothing_running(self) -> None:
        before = listening()
        for count in itertools.count(1):
            server = self.kind(flows=[len])
            starting = asyncio.ensure_future(server.start())
            await iterations(count)
            was_over = starting.done()
            await asyncio.gather(server.stop(), server.stop(), starting)
            assert not server.ready
            assert server._engine.state == "closed"
            await until(lambda: listening() <= before)
            if was_over:
                return

    @pytest.mark.parametrize("gives_up", [False, True])
    async def test_a_start_waits_for_an_engine_that_another_server_starts(
        self, gives_up: bool
    ) -> None:
        engine = Engine()
        first, second = (self.kind(flows=[len], engine=engine) for _ in range(2))
        goes_on, start = asyncio.Event(), engine._start

        async def start_slowly() -> None:
            await goes_on.wait()
            await start()

        engine._start = start_slowly  # type: ignore[method-assign]
        starts = [asyncio.ensure_future(each.start()) for each in (first, second)]
        try:
            await until(lambda: engine.state == "starting")
            await iterations(100)
            assert not second.ready
            if gives_up:
                starts[0].cancel()
            goes_on.set()
            await starts[1]
            assert engine.state == "running"
        finally:
            goes_on.set()
            await asyncio.wait(starts)
            await asyncio.gather(second.stop(), first.stop())
        assert engine.state == "closed"

    async def test_a_server_that_has_ended_does_not_start_again(self) -> None:
        server = self.kind(flows=[len])
        await server.stop()  # there is nothing to end yet
        async with server:
            assert server.ready
        with pytest.raises(ConfigError, match="started before"):
            await server.start()
