"""Carries the input and the results of a map between a thread that blocks and the event loop.

The input is read in the caller's thread, where it may block, and where a database cursor may be
bound to. Whatever crosses goes in groups: each crossing takes longer than a short task.
"""

from __future__ import annotations

import asyncio
import queue
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from typing import Any

from holon_actors.blocking._loop import Loop
from holon_actors.util.values.item_copies import snapshot

_INPUT_MOST = 1_000
_INPUT_S = 0.01  # a slow source gives single items
_RESULTS_MOST = 1_000  # that wait for the caller
_RESULTS_S = 0.01  # if the first has waited longer, the caller is slow, and results may be large

Mapped = Callable[[AsyncIterator[Any]], AsyncGenerator[Any, None]]


def exchanged(loop: Loop, begin: Mapped, items: Iterable[Any]) -> Iterator[Any]:
    """Yield the results of `begin(source)`, which runs on the loop. The source has the items."""
    exchange = _Exchange(begin)
    source, failure = iter(items), None
    loop.call(exchange.start)
    try:
        while (event := exchange.next_event(loop)) is not exchange.ended:
            if event is exchange.input_wanted:
                taken: list[Any] = []
                try:
                    if failure is None:
                        _read_into(taken, source)
                except Exception as error:  # noqa: BLE001  # raised after the results before it
                    failure = error
                loop.call(exchange.supply, taken)
            else:
                yield from loop.call(exchange.take)
        yield from loop.run(exchange.finish())
        if failure is not None:
            raise failure
    finally:
        loop.run_unless_closed(exchange.stop())


def _read_into(items: list[Any], source: Iterator[Any]) -> None:
    """Add some items, or none at the end."""
    until = time.monotonic() + _INPUT_S
    for item in source:
        items.append(snapshot(item))
        if len(items) == _INPUT_MOST or time.monotonic() > until:
            break


class _Exchange:
    """The part on the loop. `events` tells the caller what to do next."""

    input_wanted, results_ready, ended = object(), object(), object()

    def __init__(self, begin: Mapped) -> None:
        self.events: queue.SimpleQueue[object] = queue.SimpleQueue()
        self._begin = begin
        self._results: list[Any] = []
        self._room = asyncio.Event()
        self._input: asyncio.Future[list[Any]] | None = None
        self._pumping: asyncio.Task[None] | None = None

    def next_event(self, loop: Loop) -> object:
        """Wait for an event, in the caller's thread."""
        with loop.waking(lambda: self.events.put(self.ended)):
            return self.events.get()

    def start(self) -> None:
        self._pumping = asyncio.get_running_loop().create_task(self._pump())
        self._pumping.add_done_callback(lambda _task: self.events.put(self.ended))

    async def _pump(self) -> None:
        results = self._begin(self._source())
        first_at = 0.0
        try:
            async for result in results:
                self._results.append(result)
                if len(self._results) == 1:
                    first_at = time.monotonic()
                    self.events.put(self.results_ready)
                elif (
                    len(self._results) >= _RESULTS_MOST or time.monotonic() - first_at > _RESULTS_S
                ):
                    self._room.clear()
                    await self._room.wait()
        finally:
            await results.aclose()

    async def _source(self) -> AsyncIterator[Any]:
        while True:
            self._input = asyncio.get_running_loop().create_future()
            self.events.put(self.input_wanted)
            items = await self._input
            if not items:
                return
            for item in items:
                yield item

    def supply(self, items: list[Any]) -> None:
        """Give input to the source. No items are its end."""
        if self._input is not None and not self._input.done():
            self._input.set_result(items)

    def take(self) -> list[Any]:
        """Remove and return the results that are there."""
        results, self._results = self._results, []
        self._room.set()
        return results

    async def finish(self) -> list[Any]:
        """Return the last results, or raise the error of the map."""
        assert self._pumping is not None
        await self._pumping
        return self.take()

    async def stop(self) -> None:
        """End the map, if the caller wants no more."""
        assert self._pumping is not None
        self._pumping.cancel()
        await asyncio.wait([self._pumping])
