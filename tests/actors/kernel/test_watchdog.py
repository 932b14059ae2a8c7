"""A handler that does not return is reported while it blocks the event loop."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from holon_actors import ActorSystem, BlockingHandler, LateAnswer, MailboxHighWater
from tests.actors.kit import Echo, Heard, Note, Ping, Scripted, ended, iterations


class Told(logging.Handler):
    """A log handler that releases the blocked actor when a warning has come."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.told = threading.Event()
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(record.getMessage())
        self.told.set()


@pytest.fixture
async def system() -> AsyncIterator[ActorSystem]:
    """A system with a quick watchdog. The handlers here block until it has reported them."""
    async with ActorSystem("test", ask_timeout=30) as system:
        system._dispatcher._watchdog.period_s = 0.06
        yield system


@pytest.fixture
def told() -> Iterator[Told]:
    handler = Told()
    logging.getLogger("holon_actors").addHandler(handler)
    yield handler
    logging.getLogger("holon_actors").removeHandler(handler)


@pytest.mark.parametrize("kind", ["sync", "async", "async after a wait"])
async def test_a_handler_that_never_returns_is_named_while_it_blocks(
    system: ActorSystem, told: Told, kind: str
) -> None:
    def block(me: Any, message: Any, sender: Any) -> bool:
        return told.told.wait(30)  # blocks the event loop, on purpose

    async def block_later(me: Any, message: Any, sender: Any) -> bool:
        if kind == "async after a wait":
            await asyncio.sleep(0)
        return block(me, message, sender)

    ref = system.spawn(Scripted, block if kind == "sync" else block_later, name="stuck")
    assert await ref.ask(Note("x"), timeout=30) is True
    line = told.lines[0]
    assert "/user/stuck" in line
    assert "Note" in line
    assert __file__.rpartition("/")[2] in line or "wait" in line


async def test_warnings_name_a_listener_that_blocks_and_not_our_actor(
    system: ActorSystem, told: Told
) -> None:
    def on_event(event: object) -> None:
        assert told.told.wait(30)  # blocks the event loop, on purpose

    def publish(me: Any, message: Any, sender: Any) -> None:
        system.events.publish(LateAnswer(me.ref, message))

    system.events.subscribe(LateAnswer, on_event)
    await system._spawn_own(Scripted, publish, name="ours").ask(Note("x"), timeout=30)
    await iterations()
    stuck, slow = told.lines
    assert "on_event in test has blocked the event loop for" in stuck
    assert "on_event in test blocked the event loop for" in slow
    assert "at a LateAnswer" in slow


async def test_nothing_is_said_of_our_own_actors(
    system: ActorSystem, told: Told, caplog: pytest.LogCaptureFixture
) -> None:
    events = Heard(system, BlockingHandler, MailboxHighWater)
    caplog.set_level(logging.INFO, "holon_actors")

    def block(me: Any, message: Any, sender: Any) -> None:
        time.sleep(0.2)  # blocks the event loop, for many periods of the watchdog

    system._dispatcher._watchdog.period_s = 0.01
    ours = system._spawn_own(Scripted, block, name="ours")
    ours.tell(Note("x"))
    await iterations()
    quick: Any = system._spawn_own(Echo, name="quick")
    for _ in range(10_001):
        quick.tell(Note("x"))
    await iterations()
    quick.stop()
    await ended(system, quick)
    quick.tell(Note("late"))
    assert told.lines == caplog.messages == events == []


async def test_an_idle_system_is_not_watched(system: ActorSystem) -> None:
    """No actor has run, so there is no thread."""
    assert system._dispatcher._watchdog._thread is None
    await system.spawn(Echo).ask(Ping())
    assert system._dispatcher._watchdog._thread is not None


async def test_the_watchdog_ends_with_its_system() -> None:
    before = set(threading.enumerate())
    async with ActorSystem("test") as system:
        await system.spawn(Echo).ask(Ping())
    assert set(threading.enumerate()) <= before
