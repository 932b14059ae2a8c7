"""`self.system` in the process of an actor."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from holon_actors import (
    ActorSystem,
    ActorTerminated,
    AskDeadlock,
    AskTimeout,
    CodecError,
    ConfigError,
    NameTaken,
    UnpicklableActor,
)
from tests.actors.kit import Collector, Echo, Scripted, ended, iterate_until, on_process
from tests.actors.process.kit import Add, Counter, Pid
from tests.actors.process.tree import Calling, Member, grown

DEPTHS = pytest.mark.parametrize("depth", [0, 1])


async def caller(system: ActorSystem, depth: int) -> Any:
    """Return a process actor that runs functions, at a depth in the tree of processes."""
    return (await grown(on_process(system, Calling), depth))[-1]


@DEPTHS
async def test_spawn_makes_an_actor_of_the_system_that_everybody_reaches(
    system: ActorSystem, depth: int
) -> None:
    ref: Any = await (await caller(system, depth)).ask(["spawn", "counter"], timeout=30)
    assert ref.path == "/user/counter"
    assert system.lookup("/user/counter") == ref
    assert await ref.ask(Add(1)) == 1
    assert await ref.ask(Pid()) == os.getpid()


@DEPTHS
async def test_spawn_raises_what_it_raises_elsewhere(system: ActorSystem, depth: int) -> None:
    system.spawn(Echo, name="counter")
    calling = await caller(system, depth)
    with pytest.raises(NameTaken, match="/user/counter"):
        await calling.ask(["spawn", "counter"], timeout=30)
    with pytest.raises(UnpicklableActor):
        await calling.ask("spawn unpicklable", timeout=30)


@DEPTHS
async def test_questions_are_answered_by_the_system(system: ActorSystem, depth: int) -> None:
    echo = system.spawn(Echo, name="echo")
    calling = await caller(system, depth)
    found, paths, actors = await calling.ask("look", timeout=30)
    assert found == echo
    assert paths == [each.path for each in system.snapshot()]
    assert actors == system.statistics().actors


@DEPTHS
async def test_settings_are_those_of_the_system(depth: int) -> None:
    async with ActorSystem(
        "here", bind="inproc://here", max_actors=17, heartbeat=29.0, ask_timeout=30.0
    ) as system:
        seen = await (await caller(system, depth)).ask("settings", timeout=30)
        assert seen == [system.name, system.endpoint, "inproc://here", 17, 29.0]


async def test_groups_are_those_of_the_system(system: ActorSystem) -> None:
    echo = system.spawn(Echo)
    system.groups.join("all", echo)
    member = on_process(system, Member)
    assert await member.ask("join", timeout=30) == [echo, member]
    assert system.groups.members("all") == [echo, member]
    while len(heard := await member.ask("heard")) < 2:
        pass
    assert heard == [["GroupJoined", echo], ["GroupJoined", member]]


async def test_calls_that_wait_do_not_block_the_process(system: ActorSystem) -> None:
    with pytest.raises(ConfigError, match="listen"):
        await (await caller(system, 0)).ask("join cluster", timeout=30)


@DEPTHS
async def test_events_of_the_system_are_heard(system: ActorSystem, depth: int) -> None:
    echo = system.spawn(Echo, name="echo")
    member = await caller(system, depth)
    await member.ask("listen", timeout=30)
    echo.stop()
    await ended(system, echo)
    echo.tell(lambda: None)
    while len(heard := await member.ask("heard")) < 2:
        pass
    assert heard[0] == ["ActorTerminated", "/user/echo"]
    assert heard[1][0] == "DeadLetter"
    assert "<lambda>" in heard[1][1], "what cannot be pickled is sent as text"
    await member.ask("listen no more")
    await iterate_until(lambda: not system.events.heard)


async def test_an_actor_in_a_process_can_be_sent_events(system: ActorSystem) -> None:
    member = on_process(system, Member)
    system.events.subscribe(ActorTerminated, member)
    echo = system.spawn(Echo)
    echo.stop()
    while not (heard := await member.ask("heard", timeout=30)):
        pass
    assert heard == [["ActorTerminated", echo]]


@DEPTHS
async def test_ask_blocking_returns_the_answer(system: ActorSystem, depth: int) -> None:
    calling = await caller(system, depth)
    echo = system.spawn(Echo)
    assert await calling.ask(["ask", echo, "question"], timeout=30) == "question"
    with pytest.raises(ValueError, match="as told"):
        await calling.ask(["ask", on_process(system, Calling), "fail"], timeout=30)


async def test_ask_blocking_refuses_actors_that_it_would_block(system: ActorSystem) -> None:
    calling = await caller(system, 0)
    with pytest.raises(RuntimeError, match=r"lives in this actor's process.*await self\.ask"):
        await calling.ask("ask child", timeout=30)
    with pytest.raises(AskDeadlock):
        await calling.ask("ask itself", timeout=30)


@DEPTHS
async def test_futures_of_asks_can_be_waited_for_in_any_order(
    system: ActorSystem, depth: int
) -> None:
    calling = await caller(system, depth)
    counters = [system.spawn(Counter, start) for start in (10, 20, 30)]
    assert await calling.ask(["ask all", counters, Add(1)], timeout=30) == [31, 21, 11]
    with pytest.raises(CodecError):
        await calling.ask("ask with no message", timeout=30)


@DEPTHS
async def test_it_ends_others_after_their_messages(system: ActorSystem, depth: int) -> None:
    calling = await caller(system, depth)
    seen: list[Any] = []
    collector = system.spawn(Collector, seen)
    for number in range(100):
        collector.tell(number)
    # The second reason: it had ended when the process began to wait.
    assert await calling.ask(["end", collector], timeout=30) in ("stopped", "not-found")
    assert seen == list(range(100))


async def test_ask_blocking_ends_with_its_time(system: ActorSystem) -> None:
    never = asyncio.Event()
    silent = system.spawn(Scripted, lambda *_: never.wait())
    with pytest.raises(AskTimeout):
        await (await caller(system, 0)).ask(["ask briefly", silent, "x"], timeout=30)


async def test_what_arrives_during_ask_blocking_is_handled_afterwards(system: ActorSystem) -> None:
    calling = await caller(system, 0)
    child: Any = await calling.ask("child", timeout=30)

    async def answering(me: Any, message: Any, sender: Any) -> str:
        for number in range(100):
            child.tell(Add(number))
        return "answer"

    other = system.spawn(Scripted, answering)
    assert await calling.ask(["ask", other, "x"], timeout=30) == "answer"
    assert await child.ask(Add(0)) == sum(range(100))


_SCRIPT = """
from holon_actors import Actor
from holon_actors.blocking import ActorSystem

notes = []

class Noting(Actor):
    def receive(self, message, sender):
        notes.append(message)

class Maker(Actor):
    def __init__(self, cls):
        self.cls = cls

    def receive(self, message, sender):
        return self.system.spawn(self.cls)

def local_class(found):
    class Local(Actor):
        def receive(self, message, sender):
            found.append(message)
    return Local

if __name__ == "__main__":
    with ActorSystem() as system:
        local = []
        for cls in (Noting, local_class(local)):
            made = system.spawn(Maker, cls, dispatcher="process").ask("go", timeout=30)
            for ref in (system.spawn(cls), system.ref(made.address)):
                ref.ask(cls.__name__)
        print(*notes, *local)
"""


def test_spawn_uses_the_classes_that_the_main_script_has(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(_SCRIPT)
    program = subprocess.run(
        [sys.executable, script], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert program.stdout.split() == ["Noting", "Noting", "Local", "Local"]
