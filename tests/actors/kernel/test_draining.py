"""`stop(drain=True)` ends an actor after the messages that were sent before."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    ActorSystem,
    Bounded,
    DeadLetter,
    Directive,
    OneForOne,
    Priority,
    Unbounded,
)
from tests.actors.kit import Boom, Collector, Heard, Latch, Scripted, iterate_until, on_thread

MAILBOXES = [
    Unbounded(),
    Bounded(200),
    Bounded(200, "drop-old"),
    Priority(lambda message: -message),
]


@pytest.mark.parametrize("mailbox", MAILBOXES)
@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_messages_before_the_stop_are_handled_and_later_ones_are_dead(
    system: ActorSystem, dispatcher: str, mailbox: Any
) -> None:
    seen: list[Any] = []
    letters = Heard(system, DeadLetter)
    ref = system.spawn(Collector, seen, dispatcher=dispatcher, mailbox=mailbox)
    for n in range(100):
        ref.tell(n)
    ref.stop(drain=True)
    for n in range(100, 150):
        ref.tell(n)
    assert await ref.wait_stopped(30) == "stopped"
    assert sorted(seen) == list(range(100))
    assert sorted(letter.message for letter in letters) == list(range(100, 150))
    assert {letter.reason for letter in letters} <= {"stopped", "mailbox-full"}


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_thread_drains_what_it_has_sent(system: ActorSystem, dispatcher: str) -> None:
    seen: list[Any] = []
    ref = system.spawn(Collector, seen, dispatcher=dispatcher)

    def use() -> None:
        for n in range(1_000):
            ref.tell(n)
        ref.stop(drain=True)
        ref.tell("late")

    await asyncio.to_thread(use)
    await ref.wait_stopped(30)
    assert seen == list(range(1_000))


async def test_an_idle_actor_ends_at_once(system: ActorSystem) -> None:
    ref = system.spawn(Collector, [])
    ref.stop(drain=True)
    assert await ref.wait_stopped(30) == "stopped"
    ref.stop(drain=True)
    assert await ref.wait_stopped(30) == "stopped"


async def test_an_actor_drains_itself(system: ActorSystem) -> None:
    seen: list[Any] = []

    def handle(me: Any, message: Any, sender: Any) -> None:
        seen.append(message)
        if message == 1:
            me.stop(drain=True)

    ref = system.spawn(Scripted, handle)
    for n in range(1, 4):
        ref.tell(n)
    await ref.wait_stopped(30)
    assert seen == [1, 2, 3]


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_an_actor_that_drains_can_still_be_ended_at_once(
    system: ActorSystem, verb: str
) -> None:
    latch, seen = Latch(), []

    def handle(me: Any, message: Any, sender: Any) -> None:
        seen.append(message)
        latch(me, message, sender)

    ref = on_thread(system, handle)
    for n in range(3):
        ref.tell(n)
    ref.stop(drain=True)
    await latch.wait_reached()
    getattr(ref, verb)()
    latch.let_go.set()
    assert await ref.wait_stopped(30) == {"stop": "stopped", "kill": "killed"}[verb]
    assert seen == [0]


async def test_an_actor_that_fails_while_it_drains_goes_on(system: ActorSystem) -> None:
    seen: list[Any] = []

    def handle(me: Any, message: Any, sender: Any) -> None:
        if isinstance(message, Boom):
            raise message
        seen.append(message)

    ref = system.spawn(Scripted, handle)
    for message in (1, Boom(), 2):
        ref.tell(message)
    ref.stop(drain=True)
    assert await ref.wait_stopped(30) == "stopped"
    assert seen == [1, 2]


async def test_an_ask_behind_the_stop_ends_with_actor_stopped(system: ActorSystem) -> None:
    release = asyncio.Event()
    ref = system.spawn(Scripted, lambda me, message, sender: release.wait())
    ref.tell("wait")
    ref.stop(drain=True)
    asking = asyncio.ensure_future(ref.ask("late"))
    await asyncio.sleep(0)
    release.set()
    with pytest.raises(ActorStopped):
        await asking


class Worker(Actor):
    """Keeps the messages of all workers, once the test lets it."""

    def __init__(self, seen: list[Any], released: threading.Event) -> None:
        self.seen = seen
        self.released = released

    def receive(self, message: Any, sender: Any) -> None:
        assert self.released.wait(30)
        if isinstance(message, Boom):
            raise message
        self.seen.append(message)


async def test_a_pool_ends_when_all_its_workers_have_drained(system: ActorSystem) -> None:
    seen: list[Any] = []
    released = threading.Event()
    letters = Heard(system, DeadLetter)
    pool = system.spawn_pool(Worker, seen, released, size=3, dispatcher="thread")
    for n in range(30):
        pool.tell(n)
    pool.stop(drain=True)
    pool.tell("late")
    with pytest.raises(ActorStopped):
        await pool.ask("late")
    assert pool.is_alive
    released.set()
    assert await pool.wait_stopped(30) == "stopped"
    assert sorted(seen) == list(range(30))
    assert [letter.message for letter in letters] == ["late"]


async def test_a_pool_that_fails_while_it_drains_ends(system: ActorSystem) -> None:
    released = threading.Event()
    released.set()
    escalate = OneForOne(decide=lambda error: Directive.ESCALATE)
    pool = system.spawn_pool(Worker, [], released, size=2, supervision=escalate)
    pool.tell(Boom())
    pool.stop(drain=True)
    assert await pool.wait_stopped(30) == "stopped"
    await iterate_until(lambda: system.snapshot() == [])
