"""Actors that yield or can be cancelled, and report to the probe of a `Scene`.

This module imports little, as each process of an actor loads it.
"""

import asyncio
import gc
import itertools
import math
import threading
import weakref
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from holon_actors import Actor, NotInHandler, handler, remotable


@dataclass
class Page:
    """Only the hint of a result allows this class on a link."""

    lines: list[int]


class Reporting(Actor, shutdown=1000):
    def __init__(self, probe):
        self.probe = probe
        self.count = 0

    @contextmanager
    def reporting(self, name):
        self.probe.tell(f"began {name}")
        try:
            yield
        finally:
            self.probe.tell(f"ended {name}")

    def wait_at(self, gate):
        return self.ask(self.probe, ("wait", gate), math.inf)

    @handler
    def get_count(self) -> int:
        return self.count


@remotable
class Narrator(Reporting):
    """Tells one story at a time."""

    @handler(raises=KeyError)
    def recite(self, length: int | None = None, ending: str = "") -> Iterator[Page]:
        page = Page([0])
        thread = threading.get_ident()
        with self.reporting("recite"):
            for number in itertools.islice(itertools.count(), length):
                assert threading.get_ident() == thread
                self.count += 1
                page.lines[0] = number
                yield page
            if ending == "lock":
                yield threading.Lock()
            if ending in ("unknown", "bug"):
                raise KeyError if ending == "unknown" else ZeroDivisionError

    @handler
    async def improvise(self, gate: str) -> AsyncIterator[str]:
        """Yield once, wait at a gate, and yield again. A cancellation is swallowed."""
        with self.reporting(gate), suppress(asyncio.CancelledError):
            yield "once"
            await self.wait_at(gate)
            yield "twice"

    @handler
    def fill(self, size: int) -> Iterator[bytes]:
        while True:
            self.count += 1
            yield bytes(size)

    @handler(raises=NotInHandler)
    def misuse(self, verb: str, arguments: list[str]) -> Iterator[None]:
        yield getattr(self, verb)(*arguments)

    @handler
    def list_titles(self) -> list[str]:
        return ["Emma", "Ulysses"]


@remotable
class Broadcaster(Narrator):
    """Improvises for two callers at a time."""

    @handler(concurrent=2)
    async def improvise(self, gate: str) -> AsyncIterator[str]:
        async for word in super().improvise(gate):
            yield word


class Listener(Reporting):
    """Reads streams in a handler and in its last hook."""

    narrator = None

    @handler
    async def listen(self, narrator: object) -> list[object]:
        self.narrator = narrator
        return [(page, self.children) async for page in narrator.stream(Narrator.recite(2))]

    async def stopped(self):
        pages = [page async for page in self.narrator.stream(Narrator.recite(3))]
        self.probe.tell(f"heard {len(pages)} pages")


@remotable
class Adviser(Reporting):
    """Answers one question at a time, unless its caller has left."""

    @handler(cancellable=True)
    async def advise(self, gate: str) -> str:
        self.count += 1
        with self.reporting(gate):
            await self.wait_at(gate)
        return gate

    @handler(cancellable=True)
    def nod(self) -> None:
        self.count += 1

    @handler
    async def doze(self, gate: str) -> None:
        await self.wait_at(gate)


@remotable
class Panel(Adviser):
    """Answers two questions at a time."""

    @handler(concurrent=2)
    async def advise(self, gate: str) -> str:
        return await super().advise(gate)


class Client(Reporting):
    @handler(cancellable=True)
    async def consult(self, adviser: object, gate: str) -> str:
        return await self.ask(adviser, Adviser.advise(gate), math.inf)


@remotable
class Quitter(Reporting):
    """Stops itself, and then raises. Its last hook waits at the gate "save"."""

    def __init__(self, probe, quits_at_start=False):
        super().__init__(probe)
        self.quits_at_start = quits_at_start

    def started(self):
        if self.quits_at_start:
            self.quit()

    @handler
    def quit(self) -> None:
        self.stop()
        raise ZeroDivisionError

    @handler
    def quit_by_reference(self) -> None:
        self.ref.stop()
        raise ZeroDivisionError

    @handler
    async def quit_later(self) -> None:
        await asyncio.sleep(0)
        self.quit()

    @handler
    def quit_by_timer(self) -> None:
        self.schedule(0, Quitter.quit())

    async def stopped(self):
        await self.wait_at("save")
        self.probe.tell("saved")


@remotable
class ConcurrentQuitter(Quitter):
    @handler(concurrent=2)
    async def quit_later(self) -> None:
        await super().quit_later()


class Model(Reporting, raises=MemoryError):
    """Keeps a cache in a variable of each call. Only for a process, whose collector it disables."""

    def started(self):
        gc.disable()

    def open_cache(self):
        cache = Page([])
        weakref.finalize(cache, self.probe.tell, "freed")
        return cache

    @handler
    def fail_stream(self) -> Iterator[int]:
        cache = self.open_cache()
        yield len(cache.lines)
        raise MemoryError

    @handler(concurrent=2)
    async def fail_call(self) -> None:
        cache = self.open_cache()
        await asyncio.sleep(0, cache)
        raise MemoryError

    @handler(concurrent=2)
    async def hang_stream(self) -> AsyncIterator[None]:
        yield await self.hang_ask()

    @handler(cancellable=True)
    async def hang_ask(self) -> None:
        cache = self.open_cache()
        self.probe.tell("hanging")
        await asyncio.sleep(1e6, len(cache.lines))
