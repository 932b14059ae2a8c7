"""The items of a map, read as far as they are wanted and without waiting for more."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Iterable
from typing import Any, Protocol

from holon_actors.util.values.item_copies import snapshot

_READ_S = 0.01  # then what was read is sent, and results are taken


class Source(Protocol):
    """Items of an iterable."""

    @property
    def is_exhausted(self) -> bool:
        """Whether there are no more items."""
        ...

    def take(self, most: int) -> list[Any]:
        """Remove and return the next items, `most` of them or fewer. Raises the iterable's
        error.
        """
        ...

    async def aclose(self) -> None:
        """Read no more."""
        ...


def source_of(items: Iterable[Any] | AsyncIterable[Any], changed: asyncio.Event) -> Source:
    """Return a source. It sets `changed` when there are items after none were left."""
    if isinstance(items, AsyncIterable):
        return _AsyncSource(items, changed)
    return _Source(items)


class _Source:
    """Items that are there at once, or block."""

    def __init__(self, items: Iterable[Any]) -> None:
        self._items = iter(items)
        self._clock = asyncio.get_running_loop().time
        self._copies = type(items) not in (list, tuple, range)
        self._error: Exception | None = None  # for the next `take`
        self.is_exhausted = False

    def take(self, most: int) -> list[Any]:
        if self._error is not None:
            raise self._error
        taken: list[Any] = []
        until, copies = self._clock() + _READ_S, self._copies
        try:
            for item in self._items:
                taken.append(snapshot(item) if copies else item)
                if len(taken) == most or self._clock() > until:
                    return taken
        except Exception as error:
            if not taken:
                raise
            self._error = error
        else:
            self.is_exhausted = True
        return taken

    async def aclose(self) -> None:
        """Leave the iterable as it is: it may be a file of the caller."""


class _AsyncSource:
    """Items that may take long to come, and may depend on results that the caller has to get first.
    A task reads them.
    """

    def __init__(self, items: AsyncIterable[Any], changed: asyncio.Event) -> None:
        self._changed = changed
        self._read: list[Any] = []
        self._most = 1
        self._capacity = asyncio.Event()
        self._reading = asyncio.get_running_loop().create_task(self._read_all(items))
        self._reading.add_done_callback(lambda _task: changed.set())

    @property
    def is_exhausted(self) -> bool:
        ended = self._reading.done() and not self._reading.cancelled()
        return ended and not self._read and self._reading.exception() is None

    async def _read_all(self, items: AsyncIterable[Any]) -> None:
        iterator = aiter(items)
        try:
            async for item in iterator:
                self._read.append(snapshot(item))
                self._changed.set()
                while len(self._read) >= self._most:
                    self._capacity.clear()
                    await self._capacity.wait()
        finally:
            close = getattr(iterator, "aclose", None)
            if close is not None:
                await close()

    def take(self, most: int) -> list[Any]:
        if not self._read and self._reading.done():
            self._reading.result()  # raises its error
        self._most = most
        taken, self._read = self._read[:most], self._read[most:]
        self._capacity.set()
        return taken

    async def aclose(self) -> None:
        self._reading.cancel()
        await asyncio.wait([self._reading])
        if not self._reading.cancelled():
            self._reading.exception()  # it was raised, or nobody reads any more
