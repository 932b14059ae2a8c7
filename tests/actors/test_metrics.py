"""The metrics of an actor system."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorSystem
from holon_actors.actors import metrics
from holon_actors.actors.metrics import read_system
from holon_actors.telemetry.metric_values import Distribution
from tests.actors.kit import PATIENT, Boom, Echo, Scripted, iterate_until
from tests.support.account import Account, Balance


def handled(system: ActorSystem, actor: str) -> int:
    """The number of messages whose time was measured."""
    found = read_system(system).value(metrics.HANDLERS, actor)
    return sum(found.counts) if isinstance(found, Distribution) else 0


class Sometimes(Actor):
    """Waits in every tenth handler."""

    async def wait(self) -> None:
        await self.system._start_task(nothing())

    def receive(self, message: int, sender: ActorRef[Any] | None) -> Any:
        return self.wait() if message % 10 == 0 else None


async def nothing() -> None:
    """A step of another task."""


async def test_unread_messages_and_their_age_are_summed_by_class(system: ActorSystem) -> None:
    let_go: list[Callable[[], None]] = []

    async def hold(me: Any, message: Any, sender: Any) -> None:
        gate = me.system.loop.create_future()
        let_go.append(lambda: gate.set_result(None))
        await gate

    refs = [system.spawn(Scripted, hold) for _ in range(2)]
    for ref in refs:
        for number in range(4):
            ref.tell(number)
    await iterate_until(lambda: len(let_go) == 2)
    readings = read_system(system)
    assert readings.value(metrics.ACTORS, "Scripted") == 2
    assert readings.value(metrics.UNREAD, "Scripted") == 6
    oldest = readings.value(metrics.OLDEST, "Scripted")
    assert isinstance(oldest, float)
    assert oldest > 0
    for ref in refs:
        ref.kill()


async def test_every_handled_message_has_a_time_from_the_first_look_on(system: ActorSystem) -> None:
    echo = system.spawn(Echo)
    await echo.ask("before")
    assert handled(system, "Echo") == 0
    for number in range(200):
        echo.tell(number)
    await echo.ask("the last")
    assert handled(system, "Echo") == 201


async def test_messages_behind_a_handler_that_waits_are_counted_once(system: ActorSystem) -> None:
    read_system(system)
    sometimes = system.spawn(Sometimes)
    for number in range(200):
        sometimes.tell(number)
    await sometimes.ask(201)
    assert handled(system, "Sometimes") == 201


class Never(Actor, raises=Boom):
    """Is async, but never waits."""

    async def receive(self, message: int, sender: ActorRef[Any] | None) -> None:
        if message % 2:
            raise Boom


@pytest.mark.parametrize("burst", [1, 10])
async def test_an_async_handler_that_returns_or_raises_without_waiting_is_counted_once(
    system: ActorSystem, burst: int
) -> None:
    read_system(system)
    never = system.spawn(Never)
    for first in range(0, 20, burst):
        asks = [never.ask(number) for number in range(first, first + burst)]
        await asyncio.gather(*asks, return_exceptions=True)
    for first in range(0, 20, burst):
        for number in range(first, first + burst):
            never.tell(number)
        await iterate_until(lambda: not never.load)
    assert handled(system, "Never") == 40


async def test_restarts_failures_and_dead_letters_are_counted(system: ActorSystem) -> None:
    echo = system.spawn(Echo)
    echo.tell(Boom("once"))
    await echo.ask("alive")
    echo.stop()
    await echo.wait_stopped()
    echo.tell("too late")
    readings = read_system(system)
    assert readings.value(metrics.FAILURES) == 1
    assert readings.value(metrics.RESTARTS, "Echo") == 1
    assert readings.value(metrics.DEAD_LETTERS, "stopped") == 1
    assert readings.value(metrics.DEAD_LETTERS, "mailbox-full") == 0  # there from the start


async def test_links_to_other_nodes_are_named_by_their_peer() -> None:
    here, there = "inproc://metrics-here", "inproc://metrics-there"
    async with (
        ActorSystem("here", bind=here, **PATIENT) as one,
        ActorSystem("there", bind=there, **PATIENT) as other,
    ):
        echo = other.spawn(Echo, name="echo")
        await one.ref(str(echo.address)).ask("hello")
        readings = read_system(one)
        assert readings.value(metrics.LINK_UP, f"there@{other.endpoint}") == 1
        packets = readings.value(metrics.LINK_PACKETS, f"there@{other.endpoint}")
        assert isinstance(packets, int)
        assert packets > 0


async def test_a_system_that_was_never_used_has_no_metrics() -> None:
    assert list(read_system(ActorSystem("unused"))) == []


@pytest.mark.system
async def test_an_actor_in_a_process_is_counted_under_its_own_class(system: ActorSystem) -> None:
    read_system(system)
    ada = system.spawn(Account, dispatcher="process")
    ada.tell("fail")
    await ada.ask(Balance(), 50)
    readings = read_system(system)
    assert readings.value(metrics.ACTORS, "Account") == 1
    assert readings.value(metrics.RESTARTS, "Account") == 1
    await iterate_until(lambda: handled(system, "Account") > 0)
    assert "ProcessProxy" not in readings.text()
