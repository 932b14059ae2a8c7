"""Common mistakes, and the messages that say what to write."""

from __future__ import annotations

import asyncio
import logging
from datetime import timedelta
from typing import Any, Generic, TypeVar

import pytest

from holon_actors import (
    Actor,
    ActorFailed,
    ActorSystem,
    AskTimeout,
    CodecError,
    ConfigError,
    MessageUnhandled,
    message,
)
from holon_actors.testing import Simulation
from tests.actors.kit import Boom, Echo, Heard, Note, Recorder, Scripted, iterations, on_thread


@message
class Deposit:
    amount: int


class Forgotten:
    """A message class without `@message`."""

    def __init__(self, amount: int) -> None:
        self.amount = amount


class Account(Actor):
    def receive(self, message: Any, sender: Any) -> Any:
        if isinstance(message, Deposit):
            return message.amount
        return self.unhandled(message)  # type: ignore[func-returns-value]


@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
async def test_spawn_wants_a_class_and_not_an_instance(
    system: ActorSystem, dispatcher: str
) -> None:
    with pytest.raises(TypeError, match=r"write spawn\(Echo, \.\.\.\)"):
        system.spawn(Echo(), dispatcher=dispatcher)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"write spawn\(Echo, \.\.\.\)"):
        system.spawn_pool(Echo(), dispatcher=dispatcher)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match=r"write class Forgotten\(Actor\)"):
        system.spawn(Forgotten, 1, dispatcher=dispatcher)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="a class derived from Actor"):
        system.spawn("echo", dispatcher=dispatcher)  # type: ignore[arg-type]
    assert system.snapshot() == []


async def test_spawn_remote_wants_a_class_too(system: ActorSystem) -> None:
    with pytest.raises(TypeError, match=r"write spawn\(Echo, \.\.\.\)"):
        await system.spawn_remote("inproc://far", Echo())  # type: ignore[arg-type]


async def test_a_class_in_place_of_a_message_is_named(
    system: ActorSystem, caplog: pytest.LogCaptureFixture
) -> None:
    account = system.spawn(Account)
    advice = "this is the class Deposit, send an instance, Deposit(...)"
    with pytest.raises(MessageUnhandled) as caught:
        await account.ask(Deposit)
    assert str(caught.value).endswith(f"does not handle type: {advice}")
    caplog.clear()
    account.tell(Deposit)
    await iterations()
    (record,) = caplog.records
    assert record.levelno == logging.WARNING
    assert record.getMessage().endswith(advice)


@pytest.mark.parametrize("spawn", [lambda s, h: s.spawn(Scripted, h), on_thread])
async def test_a_message_class_in_place_of_an_answer_is_named(
    system: ActorSystem, caplog: pytest.LogCaptureFixture, spawn: Any
) -> None:
    answers = {"instance": Deposit(1), "other class": int, "class": Deposit}
    ref = spawn(system, lambda me, message, sender: answers[message.text])
    for text, answer in answers.items():
        assert await ref.ask(Note(text)) is answer
    (line,) = caplog.messages
    assert line.endswith("Note with the class Deposit; to reply with an instance, "
                         "return Deposit(...)")  # fmt: skip


@pytest.mark.system
async def test_another_node_or_process_wants_message_classes(system: ActorSystem) -> None:
    async with ActorSystem("far", bind="inproc://far") as far:
        ref = system.ref(far.spawn(Echo).address)
        for other in ref, system.spawn(Echo, dispatcher="process"):
            with pytest.raises(CodecError, match=r"Forgotten .*@message"):
                await other.ask(Forgotten(1), timeout=30)
            with pytest.raises(CodecError, match=r"send an instance, Deposit\(\.\.\.\), not the"):
                await other.ask(Deposit, timeout=30)


@pytest.mark.parametrize("timeout", ["30s", timedelta(seconds=30)])
@pytest.mark.parametrize("asking_node", ["bank", "shop"])
def test_the_timeout_of_an_ask_can_be_a_duration(timeout, asking_node) -> None:
    async def scenario(sim):
        nodes = {name: sim.node(name) for name in ("bank", "shop")}
        sleeper = nodes["bank"].spawn(Scripted, lambda me, time, _: asyncio.sleep(time, "awake"))
        ref = nodes[asking_node].ref(sleeper.address)
        assert await ref.ask(29, timeout) == "awake"
        with pytest.raises(AskTimeout):
            await ref.ask(31, timeout)

    Simulation().run(scenario)


async def test_a_thread_can_give_a_duration_as_its_timeout(system) -> None:
    echo = system.spawn(Echo)
    asker = system.spawn(
        Scripted, lambda me, *_: me.ask_blocking(echo, 1, "1m"), dispatcher="thread"
    )
    assert await asyncio.wrap_future(asker.ask_future("go", "1m")) == 1


async def test_a_shutdown_with_an_invalid_timeout_can_be_repeated(system) -> None:
    calls = []
    await system.spawn(Recorder, calls).ask("hello")
    with pytest.raises(ConfigError, match="soon"):
        await system.shutdown("soon")
    await system.shutdown("30s")
    assert calls[-1] == ("stopped",)


async def test_spawn_says_to_leave_out_type_arguments(system) -> None:
    class Cache(Actor, Generic[TypeVar("T")]): ...

    with pytest.raises(TypeError, match=r"write spawn\(Cache, \.\.\.\)"):
        system.spawn(Cache[int])


async def test_an_attribute_that_hides_a_hook_is_named(system) -> None:
    class Timed(Echo):
        def __init__(self):
            self.started = 1.5

    failures = Heard(system, ActorFailed)
    system.spawn(Timed).tell(Boom())
    await failures.wait(2)
    assert "self.started hides the hook" in failures[1].error.__notes__[0]
