"""The life of whatever serves until it is ended: start, drain, stop, and `run` until a signal."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping
from types import TracebackType
from typing import Any, NoReturn, Self

from holon_actors.runtime import Engine
from holon_actors.serving.metrics import metrics_text, systems_of
from holon_actors.serving.server import FlowServer
from holon_actors.serving.signals import wait_for_signal
from holon_actors.serving.statistics import FlowStatistics

__all__ = ["DRAIN_S", "FlowServing", "Lifecycle", "Startable"]

DRAIN_S = 30.0


class Startable:
    """Makes `async with` start and stop what can be started and stopped."""

    async def start(self) -> None:
        """Begin."""
        raise NotImplementedError

    async def stop(self) -> None:
        """End."""
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.stop()


class Lifecycle(Startable):
    """What serves until it is ended: it can also `drain`, and `run`."""

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Take no new work, and wait for what is under way, for `timeout` seconds at most. Returns
        how much had to be given up.
        """
        raise NotImplementedError

    async def serve_forever(self) -> NoReturn:
        """Wait until the caller is cancelled. Raises the cause if the server cannot go on."""
        await asyncio.get_running_loop().create_future()
        raise AssertionError("nobody completes this future")

    async def run(self, drain_timeout: float = DRAIN_S) -> int:
        """Start, serve until SIGTERM or Ctrl-C, and end after a drain: `asyncio.run(server.run())`.
        Returns what `drain` does. A second signal ends the drain.
        """
        async with self:
            await _first_of(wait_for_signal(), self.serve_forever())
            return await self.drain(drain_timeout)


async def _first_of(*waits: Coroutine[Any, Any, None]) -> None:
    """Wait until one of the coroutines returns or raises, and cancel the others."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()


class FlowServing(Lifecycle):
    """A server of flows: it has an engine, and a `FlowServer` once it has started.

    Invariant: the engine is ended by whoever has started it.
    """

    _engine: Engine
    _server: FlowServer | None = None
    _drain_delay_s = 0.0
    _started_engine = False
    _is_leaving = False  # a drain has begun, and calls may be taken still
    _draining: asyncio.Lock | None = None

    async def _start_engine(self) -> None:
        while self._engine.state == "starting":  # by another server, which may give up
            await self._engine._start_ended.wait()
        if self._engine.state == "new":
            await self._engine.start()
            self._started_engine = True

    async def _end_engine(self) -> None:
        if self._started_engine:
            await self._engine.shutdown(0.0)

    def _begin(self, server: FlowServer) -> None:
        """Be ready, from now on."""
        self._server = server
        self._is_leaving = False
        self._draining = None

    @property
    def ready(self) -> bool:
        """True until a drain begins, from the start on."""
        return self._server is not None and not self._is_leaving and self._server.ready

    @property
    def statistics(self) -> Mapping[str, FlowStatistics]:
        """The counts of this server's calls, by the flow's name."""
        return {} if self._server is None else self._server.statistics

    def metrics(self) -> str:
        """Return the counts as Prometheus text, with the metrics of the actor systems that the
        server uses.
        """
        return metrics_text(self.statistics, systems_of(self))

    async def _tell_end(self) -> None:
        """Tell those who send calls that others have to take them."""

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Take no new calls, and wait for those under way, for `timeout` seconds at most. Returns
        the number of calls that had to be cancelled.

        Others are told first. For `drain_delay` seconds the server still takes the calls of those
        who have not heard of it.
        """
        if self._server is None:
            return 0
        self._draining = self._draining or asyncio.Lock()
        async with self._draining:  # a second caller waits for the first
            if not self._is_leaving:
                self._is_leaving = True
                await self._tell_end()
                await asyncio.sleep(self._drain_delay_s)
            return await self._server.drain(timeout)
