"""The most common operations make no more Python calls than they do today.

A count does not depend on the machine's speed. If a change lowers one, lower its budget too.
"""

import asyncio

import pytest

from holon_actors import Actor, ActorSystem, handler
from holon_actors.actors.kernel import dispatcher
from tests.actors.kit import PATIENT
from tests.support.profiling import profiling

ROUNDS = 1280


class SyncEcho(Actor):
    def receive(self, message, sender):
        return message


class AsyncEcho(Actor):
    async def receive(self, message, sender):
        return message


class WaitingEcho(Actor):
    async def receive(self, message, sender):
        return await asyncio.sleep(0, message)


class TypedEcho(Actor):
    @handler
    async def echo(self, value: int) -> int:
        return value


class Driver(Actor):
    @handler
    async def ask_often(self, other: object, build: object) -> None:
        for _ in range(ROUNDS):
            await self.ask(other, build())

    @handler
    async def tell_often(self, other: object, build: object) -> None:
        for _ in range(ROUNDS):
            other.tell(build())
        await self.ask(other, build())


class Mayfly(Actor):
    def receive(self, message, sender):
        self.stop()


class MayflyWithStarted(Mayfly):
    def started(self):
        self.is_open = True


class MayflyWithStopped(Mayfly):
    def stopped(self):
        self.is_open = False


class Breeder(Actor):
    def receive(self, message, sender):
        match message:
            case cls, is_watched:
                for _ in range(ROUNDS):
                    child = self.spawn(cls)
                    if is_watched:
                        self.watch(child)
                    child.tell("live")
                return child


async def count_calls_of_holon(operation):
    """Return the calls and resumptions of Holon's functions in each round of an operation."""
    count = 0

    def note(frame, event, _):
        nonlocal count
        count += event == "call" and frame.f_globals.get("__name__", "").startswith("holon_")

    with profiling(note):
        await operation
    return count / ROUNDS


@pytest.mark.parametrize(
    ("verb", "cls", "build", "budget"),
    [
        (Driver.tell_often, SyncEcho, int, 4.5),
        (Driver.ask_often, SyncEcho, int, 9.5),
        (Driver.ask_often, AsyncEcho, int, 10.5),
        (Driver.ask_often, TypedEcho, lambda: TypedEcho.echo(1), 13.5),
        (Driver.ask_often, WaitingEcho, int, 25.5),
    ],
    ids=["tell", "sync ask", "async ask", "typed ask", "ask that waits"],
)
async def test_an_operation_keeps_to_its_budget_of_calls(monkeypatch, verb, cls, build, budget):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)  # A slow machine must not add pauses.
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    async with ActorSystem("test", **PATIENT) as system:
        operation = system.spawn(Driver).ask_future(verb(system.spawn(cls), build))
        assert await count_calls_of_holon(asyncio.wrap_future(operation)) <= budget


@pytest.mark.parametrize(
    ("cls", "is_watched", "budget"),
    [
        (Mayfly, False, 39.5),
        (MayflyWithStarted, False, 63.5),
        (MayflyWithStopped, False, 54.5),
        (Mayfly, True, 76.5),
    ],
    ids=["plain", "started", "stopped", "watched"],
)
async def test_a_short_life_keeps_to_its_budget_of_calls(monkeypatch, cls, is_watched, budget):
    async def breed(breeder):
        youngest = await breeder.ask((cls, is_watched))
        await youngest.wait_stopped()
        await breeder.ask("a message behind all signals")

    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    async with ActorSystem("test", **PATIENT) as system:
        assert await count_calls_of_holon(breed(system.spawn(Breeder))) <= budget
