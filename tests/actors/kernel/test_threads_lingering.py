"""A thread that waits for its next message behaves like that of an idle actor.

Threads linger for an hour here, so whatever would wait for them hangs.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Bounded,
    Child,
    OneForAll,
    Priority,
    ReceiveTimeout,
    Supervisor,
    Terminated,
)
from holon_actors.actors.admin.stacks import of_actor
from holon_actors.actors.kernel.cells import thread_cell
from holon_actors.actors.kernel.inspection import holding
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def long_lingering(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread_cell, "_LINGER_S", 3600.0)


class Runner(Actor):
    """Calls the functions that it gets, and keeps all other messages."""

    def __init__(self) -> None:
        self.seen: list[Any] = []

    def receive(self, message: Any, sender: Any) -> Any:
        return message(self) if callable(message) else self.seen.append(message)


def seen(actor: Runner) -> list[Any]:
    return list(actor.seen)


async def lingering(ref: Any) -> Any:
    """Ask an actor until its thread lingers, and return its reference."""
    while not getattr(ref.task, "lingers", False):
        await ref.ask(seen)
        await until(lambda: ref.task is None or ref.task.lingers)
    return ref


async def runner(system: ActorSystem, **options: Any) -> Any:
    return await lingering(system.spawn(Runner, dispatcher="thread", **options))


def in_thread(function: Callable[[], Any]) -> Any:
    """Return the result of a call in another thread, during which the event loop is blocked."""
    results = []
    thread = threading.Thread(target=lambda: results.append(function()))
    thread.start()
    thread.join()
    return results[0]


async def test_a_blocking_ask_needs_no_event_loop(system: ActorSystem) -> None:
    ref = await runner(system)
    assert in_thread(lambda: ref._ask_blocking(seen, 30, None)) == []


async def test_a_message_does_not_overtake_one_to_the_event_loop(system: ActorSystem) -> None:
    on_loop = system.spawn(Runner)
    ref = await runner(system)
    in_thread(lambda: (on_loop.tell("first"), ref.tell("second")))
    assert ref.task.lingers
    assert await ref.ask(seen) == ["second"]


async def test_a_reply_follows_what_the_handler_has_sent(system: ActorSystem) -> None:
    on_loop = system.spawn(Runner)
    ref = await runner(system)

    def ask_and_look() -> list[Any]:
        ref._ask_blocking(lambda actor: actor.tell(on_loop, "note"), 30, None)
        return seen(on_loop.instance)

    assert await asyncio.to_thread(ask_and_look) == ["note"]


async def test_tools_and_pools_see_an_idle_actor(system: ActorSystem) -> None:
    ref = await runner(system)
    assert ref.load == 0
    assert ref._status() == (0, "idle")
    assert of_actor(ref) is None
    holding.hold(ref)
    assert holding.can_step(ref)


async def test_an_ask_in_its_name_is_no_deadlock(system: ActorSystem) -> None:
    ref = await runner(system)
    assert await ref.ask(seen, sender=ref) == []
    await lingering(ref)
    assert await asyncio.to_thread(ref.instance.ask_blocking, ref, seen) == []


async def test_each_sender_keeps_its_order(system: ActorSystem) -> None:
    ref = await runner(system)

    def send_all(name: str) -> None:
        for number in range(100):
            ref.tell((name, number))
            if number % 3 == 0:
                assert (name, number) in ref._ask_blocking(seen, 30, None)

    await asyncio.gather(*(asyncio.to_thread(send_all, name) for name in "abc"))
    messages = await ref.ask(seen)
    for name in "abc":
        assert [number for sender, number in messages if sender == name] == list(range(100))


async def test_messages_of_one_iteration_are_sorted_together(system: ActorSystem) -> None:
    ref = await runner(system, mailbox=Priority(key=lambda item: 9 if callable(item) else item))
    for number in (3, 1, 2):
        ref.tell(number)
    assert ref.task.lingers
    assert await ref.ask(seen) == [1, 2, 3]


async def test_senders_get_the_room_of_a_bounded_mailbox(system: ActorSystem) -> None:
    ref = await runner(system, mailbox=Bounded(2))
    for number in range(20):
        await ref.send(number)
    await until(lambda: ref.instance.seen == list(range(20)))


async def test_timers_signals_and_receive_timeouts_arrive(system: ActorSystem) -> None:
    ref = await runner(system)
    other = system.spawn(Actor)
    await ref.ask(lambda actor: (actor.watch(other), actor.schedule(0, "tick")))
    await until(lambda: ref.instance.seen == ["tick"])
    await lingering(ref)
    other.stop()
    await until(lambda: isinstance(ref.instance.seen[-1], Terminated))
    await lingering(ref)
    await ref.ask(lambda actor: actor.set_receive_timeout(0.001))
    await until(lambda: isinstance(ref.instance.seen[-1], ReceiveTimeout))


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_the_last_hook_runs_in_the_same_thread(system: ActorSystem, verb: str) -> None:
    threads = []

    class Closing(Runner):
        def stopped(self) -> None:
            threads.append(threading.current_thread())

    ref = system.spawn(Closing, dispatcher="thread")
    thread = await ref.ask(lambda actor: threading.current_thread())
    getattr(await lingering(ref), verb)()
    await ref.wait_stopped()
    assert threads == [thread]


async def test_an_ordered_restart_pauses_the_earlier_siblings(system: ActorSystem) -> None:
    children = [
        Child(Runner, name="first"),
        Child(Runner, name="second", dispatcher="thread"),
        Child(Runner, name="third"),
    ]
    system.spawn(Supervisor, children=children, strategy=OneForAll(), name="top")
    await until(lambda: system.lookup("/user/top/third"))
    first, second, third = (system.lookup(f"/user/top/{child.name}") for child in children)
    await third.ask(seen)
    await lingering(second)
    third.tell(lambda actor: 1 / 0)
    first.tell("for the new instance")
    await third.ask(seen)
    assert await first.ask(seen) == ["for the new instance"]
