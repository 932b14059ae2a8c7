"""Actor systems in a process that was forked from their own."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from holon_actors import Actor, ActorFailed, ActorSystem, Address, Bounded, DeadLetter, Priority
from holon_actors.actors.process.process_ref import ProcessRef
from tests.actors.kit import Collector, Echo, HowMany, Ping, Scripted
from tests.support.forks import in_fork

pytestmark = [pytest.mark.system, pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")]

VERBS: dict[str, Callable[[ActorSystem, Any], Coroutine[Any, Any, Any]]] = {
    "ask": lambda system, ref: ref.ask(Ping(), timeout=30),
    "send": lambda system, ref: ref.send(Ping()),
    "shutdown": lambda system, ref: system.shutdown(),
    "connect": lambda system, ref: system.connect("inproc://nobody"),
}
PLAIN: dict[str, Callable[[ActorSystem, Any], Any]] = {
    "spawn": lambda system, ref: system.spawn(Echo),
    "spawn_pool": lambda system, ref: system.spawn_pool(Echo),
    "lookup": lambda system, ref: system.lookup("/user/echo"),
    "snapshot": lambda system, ref: system.snapshot(),
    "stop": lambda system, ref: ref.stop(),
    "join": lambda system, ref: system.groups.join("all", ref),
}


def _names_the_fork(text: str) -> bool:
    made_in = f"SystemNotRunning: test was created in process {os.getpid()}, and this is process "
    return text.startswith(made_in) and text.endswith("one in each worker")


@pytest.mark.parametrize("verb", VERBS)
async def test_what_waits_fails_at_once_in_a_fork(system: ActorSystem, verb: str) -> None:
    ref = system.spawn(Echo, name="echo")
    assert _names_the_fork(in_fork(lambda: asyncio.run(VERBS[verb](system, ref))))
    assert await ref.ask(Ping()) == "pong"


@pytest.mark.parametrize("verb", PLAIN)
async def test_what_needs_the_event_loop_fails_at_once_in_a_fork(
    system: ActorSystem, verb: str
) -> None:
    ref = system.spawn(Echo, name="echo")
    assert _names_the_fork(in_fork(lambda: PLAIN[verb](system, ref)))
    assert await ref.ask(Ping()) == "pong"


async def test_leaving_a_block_in_a_fork_does_not_hide_an_earlier_error(
    system: ActorSystem,
) -> None:
    error = KeyError()
    assert _names_the_fork(in_fork(lambda: asyncio.run(system.__aexit__(None, None, None))))
    assert in_fork(lambda: asyncio.run(system.__aexit__(KeyError, error, None))) == "None"


@pytest.mark.parametrize("mailbox", [None, Bounded(1), Priority(lambda message: message.missing)])
async def test_a_tell_in_a_fork_is_a_dead_letter_there(system: ActorSystem, mailbox: Any) -> None:
    seen: list[Any] = []
    heard: list[Any] = []
    system.events.subscribe((DeadLetter, ActorFailed), heard.append)
    ref = system.spawn(Collector, seen, mailbox=mailbox)
    if mailbox is None:
        ref.tell("before")
    records: list[str] = []

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            records.append(f"{record.levelname} {record.getMessage()}")

    def tell() -> str:
        logging.getLogger("holon_actors").addHandler(Handler())
        for number in range(3):
            ref.tell(number)
        return f"{system.statistics().dead_letters} {ref.is_alive} {records}"

    text = in_fork(tell)
    assert text.startswith("3 False ['WARNING dead letter: int to holon://test/user/collector~")
    assert "ActorSystem in each worker" in text
    assert await ref.ask(HowMany()) == len(seen) == (1 if mailbox is None else 0)
    assert heard == []


async def test_a_tell_in_a_fork_to_another_node_or_process_is_a_dead_letter(
    system: ActorSystem,
) -> None:
    far = system.ref(Address("far", "/user/echo", endpoint="inproc://far"))
    inside = ProcessRef(system, far.address, lambda: None)

    def tell() -> int:
        far.tell("x")
        inside.tell("x")
        return system.statistics().dead_letters

    assert in_fork(tell) == "2"
    assert _names_the_fork(in_fork(lambda: asyncio.run(far.ask("x"))))


async def test_the_copy_does_not_free_what_the_first_process_uses(system: ActorSystem) -> None:
    freed: list[str] = []

    class Connection:
        def __del__(self) -> None:
            freed.append("closed")

    release = asyncio.Event()

    async def wait(me: Any, message: Any, sender: Any) -> None:
        await release.wait()

    ref = system.spawn(Scripted, wait)
    ref.tell(Connection())
    ref.tell(Connection())
    await asyncio.sleep(0)
    assert in_fork(lambda: freed) == "[]"
    release.set()
    await ref.ask("last")


async def test_a_system_that_was_not_started_works_in_a_fork() -> None:
    system = ActorSystem("later")

    async def use() -> Any:
        async with system:
            return await system.spawn(Echo).ask(Ping())

    assert in_fork(lambda: asyncio.run(use())) == "pong"


async def test_a_system_made_in_a_fork_works(system: ActorSystem) -> None:
    async def use() -> Any:
        async with ActorSystem("worker") as mine:
            return await mine.spawn(Echo).ask(Ping())

    system.spawn(Actor)
    assert in_fork(lambda: asyncio.run(use())) == "pong"
