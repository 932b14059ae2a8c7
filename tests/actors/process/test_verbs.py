"""Draining, waiting for the end and asking from threads, for actors in processes."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, DeadLetter, Terminated
from holon_actors.actors.process_child.parent_calls import ParentCalls, Reply
from tests.actors.kit import Collector, Heard, Scripted, iterate_until, on_process
from tests.actors.process.kit import Add, Counter, Tell


class Temp(Actor):
    """Sends its parent five results, and ends."""

    def receive(self, message: Any, sender: Any) -> None:
        for n in range(5):
            self.tell(self.parent, n)
        self.stop()


class Employer(Actor):
    """Hires a `Temp` in its own process, and keeps what it hears."""

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.heard: list[Any] = []

    def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case "hire":
                self.temp = self.spawn(Temp, dispatcher=self.kind)
                self.watch(self.temp)
                self.temp.tell("work")
            case "forget":
                self.unwatch(self.temp)
            case "heard":
                return self.heard
            case Terminated(ref=ref, reason=reason):
                assert ref == self.temp
                self.heard.append(reason)
            case _:
                self.heard.append(message)
        return None


async def test_it_handles_what_came_before_the_stop(system: ActorSystem) -> None:
    seen: list[Any] = []
    letters = Heard(system, DeadLetter)
    collector = system.spawn(Collector, seen)
    ref = on_process(system, Counter)
    with pytest.raises(TimeoutError):
        await ref.wait_stopped(0.01)
    for n in range(20):
        ref.tell(Tell(collector, n))
    ref.stop(drain=True)
    ref.tell(Add(1))
    assert await ref.wait_stopped(30) == "stopped"
    await iterate_until(lambda: len(seen) == 20)
    assert seen == list(range(20))
    assert [letter.message for letter in letters] == [Add(1)]


@pytest.mark.parametrize("kind", ["loop", "thread"])
async def test_what_a_child_in_its_process_has_sent_comes_before_its_end(
    system: ActorSystem, kind: str
) -> None:
    ref = on_process(system, Employer, kind)
    ref.tell("hire")
    async with asyncio.timeout(30):
        while len(heard := await ref.ask("heard")) < 6:
            pass
    assert heard == [0, 1, 2, 3, 4, "stopped"]


async def test_unwatch_drops_the_end_of_a_child_in_its_process(system: ActorSystem) -> None:
    ref = on_process(system, Employer, "loop")
    ref.tell("hire")
    ref.tell("forget")
    async with asyncio.timeout(30):
        while 4 not in await ref.ask("heard"):
            pass
    assert await ref.ask("heard") == [0, 1, 2, 3, 4]


async def test_a_thread_asks_it_in_order_with_its_tells(system: ActorSystem) -> None:
    ref = on_process(system, Counter)

    def use() -> list[Any]:
        sums = []
        for _ in range(10):
            ref.tell(Add(1))
            sums.append(ref.ask_future(Add(0)))
        return [total.result(30) for total in sums]

    assert await asyncio.to_thread(use) == list(range(1, 11))


class Heir(Actor):
    def receive(self, message: Any, sender: Any) -> Any:
        known = {sender, message}
        return self.parent in known, self.ref in known


async def test_its_parent_and_its_own_reference_are_found_in_sets(system: ActorSystem) -> None:
    async def ask_child(me, message, sender):
        child = me.spawn(Heir, dispatcher="process")
        return await me.ask(child, child)

    assert await system.spawn(Scripted, ask_child).ask(None) == (True, True)


def test_the_time_of_reading_the_pipe_counts_against_the_timeout_of_a_future() -> None:
    elapsed_s = []
    system = SimpleNamespace(
        clock=lambda: sum(elapsed_s), _dispatcher=SimpleNamespace(on_loop=True)
    )
    silent_pipe = SimpleNamespace(next_message=elapsed_s.append)
    reply = Reply(ParentCalls(SimpleNamespace(system=system), silent_pipe, int))
    with pytest.raises(TimeoutError):
        reply.result(timeout=1e6)


class Impatient(Actor):
    """Asks another actor from its process, in each way, with the timeout that it is sent."""

    async def receive(self, message: Any, sender: Any) -> list[int]:
        counter, timeout = message
        return [
            await self.ask(counter, Add(1), timeout),
            self.ask_blocking(counter, Add(1), timeout),
            counter.ask_future(Add(1), timeout).result(),
        ]


@pytest.mark.parametrize("timeout", [30, "30s", timedelta(seconds=30)])
async def test_the_timeout_of_an_ask_from_a_process_can_be_a_duration(timeout: Any) -> None:
    async with ActorSystem("shop") as system:
        impatient = system.spawn(Impatient, dispatcher="process")
        assert await impatient.ask((system.spawn(Counter), timeout), timeout) == [1, 2, 3]
