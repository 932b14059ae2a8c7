"""Shared parts of the kernel's tests: messages, actors that run a given function, and ways to
wait.
"""

from __future__ import annotations

import asyncio
import functools
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from holon_actors import Actor, ActorRef, ActorSystem, ActorTerminated, Request, message
from tests.support.virtual_time import run_virtual

# Options of a system on real time, with which no limit expires on a busy machine.
PATIENT: dict[str, Any] = {"heartbeat": 20.0, "ask_timeout": 30.0, "slow_handler": 60.0}


@message
class Ping(Request[str]):
    """Answered with "pong" by `Echo`."""


@message
class HowMany(Request[int]):
    """Answered by `Collector` with the count of what it has seen."""


@message
class Note:
    text: str


class Boom(Exception):
    """The exception with which actors fail in these tests."""


class Scripted(Actor):
    """Handles messages with `handler(self, message, sender)`, sync or async."""

    def __init__(self, handler: Callable[..., Any]) -> None:
        self._handler = handler

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        return self._handler(self, message, sender)


class Collector(Actor):
    """Appends each message to a list that the test holds. Answers `HowMany` with its length."""

    def __init__(self, seen: list[Any]) -> None:
        self.seen = seen

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if isinstance(message, HowMany):
            return len(self.seen)
        self.seen.append(message)
        return None


class Echo(Actor):
    """Answers with the message, or raises it if it is an exception."""

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if isinstance(message, BaseException):
            raise message
        return "pong" if isinstance(message, Ping) else message


class Counter(Actor):
    """Counts messages. Raises a message that is an exception."""

    def __init__(self, start: int = 0, *, step: int = 1) -> None:
        self.count, self.step = start, step

    def receive(self, message: Any, sender: Any) -> Any:
        if isinstance(message, BaseException):
            raise message
        self.count += self.step
        return self.count


class Recorder(Actor):
    """Appends the name of each hook, and each message, to a list that the test holds."""

    def __init__(self, log: list[Any], tag: str = "") -> None:
        self.log_ = log
        self.tag = tag
        self._note("init")

    def _note(self, *what: Any) -> None:
        self.log_.append((self.tag, *what) if self.tag else what)

    def started(self) -> Any:
        self._note("started")

    def stopped(self) -> Any:
        self._note("stopped")

    def restarting(self, error: BaseException, message: Any) -> Any:
        self._note("restarting", error, message)

    def restarted(self, error: BaseException) -> Any:
        self._note("restarted", error)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if isinstance(message, BaseException):
            raise message
        self._note(message)
        return message


class Heard(list[Any]):
    """Collects the events of the given classes."""

    def __init__(self, system: ActorSystem, *types: type) -> None:
        super().__init__()
        self._more = asyncio.Event()
        self.subscription = system.events.subscribe(types, self._hear)

    def _hear(self, event: Any) -> None:
        self.append(event)
        self._more.set()

    async def wait(self, count: int = 1) -> Heard:
        """Wait until there are `count` events."""
        while len(self) < count:
            self._more.clear()
            await self._more.wait()
        return self


async def ended(system: ActorSystem, *refs: ActorRef[Any]) -> None:
    """Wait until these actors have ended."""
    heard = Heard(system, ActorTerminated)
    waiting = {ref for ref in refs if system.lookup(ref.path) == ref}
    while waiting:
        await heard.wait()
        waiting -= {event.ref for event in heard}
        heard.clear()
    heard.subscription.cancel()


async def iterate_until(condition: Callable[[], object]) -> None:
    """Let the loop run until a condition is true. The time limit of the test ends the wait."""
    while not condition():  # noqa: ASYNC110  # there is no event to wait for
        await asyncio.sleep(0)


async def iterations(count: int = 20) -> None:
    """Let all ready actors run, before asserting that something has not happened."""
    for _ in range(count):
        await asyncio.sleep(0)


def virtual(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run an async test on a loop whose time jumps to the next timer."""

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        run_virtual(test(*args, **kwargs))

    return run


LOOP = threading.main_thread()


def on_thread(system: ActorSystem, handler: Callable[..., Any], **options: Any) -> Any:
    return system.spawn(Scripted, handler, dispatcher="thread", **options)


def on_process(system: ActorSystem, cls: type[Actor], *args: Any, **options: Any) -> Any:
    return system.spawn(cls, *args, dispatcher="process", **options)


async def ends_seen(system: ActorSystem, ref: ActorRef[Any]) -> list[Any]:
    """Return a list that gets a `Terminated` when `ref` ends."""
    seen: list[Any] = []

    def handle(me: Any, message: Any, sender: Any) -> None:
        if message == "watch":
            me.watch(ref)
        else:
            seen.append(message)

    await system.spawn(Scripted, handle).ask("watch")
    return seen


class Latch:
    """A handler that blocks its thread until the test releases it."""

    def __init__(self) -> None:
        self.reached = threading.Event()
        self.let_go = threading.Event()

    def __call__(self, me: Any, message: Any, sender: Any) -> Any:
        self.reached.set()
        assert self.let_go.wait(30)
        return message

    async def wait_reached(self) -> None:
        assert await asyncio.to_thread(self.reached.wait, 30)
