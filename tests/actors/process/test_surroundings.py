"""The environment of an actor's process: that of the system's process at the time of the spawn, and
no stray descriptors.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Actor, ActorRestarted, ActorSystem, Child, Supervisor
from holon_actors.actors.admin import Inspect
from holon_actors.actors.process import ProcessDied
from tests.actors.kit import PATIENT, Heard, iterate_until, iterations
from tests.actors.process.kit import (
    PLACE,
    Blocking,
    Counter,
    Die,
    Garbling,
    Looking,
    Parent,
    Pid,
    Placed,
)
from tests.support.waiting import until


async def test_it_has_the_environment_and_folder_that_the_system_has_now(
    system: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = system.spawn(Looking, dispatcher="process")
    assert (await first.ask("surroundings"))[0] is None  # the fork server runs from here on
    monkeypatch.setenv("HOLON_TEST_WORD", "later")
    monkeypatch.chdir(tmp_path)
    second = system.spawn(Looking, dispatcher="process")
    assert await second.ask("surroundings") == ["later", str(tmp_path)]


async def test_an_actor_starts_although_the_working_folder_was_removed(
    system: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "short-lived"
    folder.mkdir()
    monkeypatch.chdir(folder)
    folder.rmdir()
    ref = system.spawn(Counter, dispatcher="process")
    assert await ref.ask(Pid()) != os.getpid()


async def test_an_actor_starts_with_a_path_object_in_the_import_path(
    system: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", [tmp_path, *sys.path])
    ref = system.spawn(Counter, dispatcher="process")
    assert await ref.ask(Pid()) != os.getpid()


@pytest.mark.parametrize("dispatcher", ["loop", "process"])
async def test_it_sees_the_context_variables_that_an_actor_on_the_loop_sees(
    dispatcher: Any,
) -> None:
    PLACE.set("start of the system")
    async with ActorSystem("placed", **PATIENT) as system:
        PLACE.set("spawn")
        ref = system.spawn(Placed, dispatcher=dispatcher)
        PLACE.set("ask")
        usual = "start of the system"
        assert await ref.ask("seen", timeout=30) == ["spawn", usual, usual]
        with pytest.raises(ValueError, match="as told"):
            await ref.ask("fail", timeout=30)
        assert (await ref.ask("seen", timeout=30))[0] == usual  # of the restart


async def test_programs_that_it_starts_do_not_inherit_its_link(system: ActorSystem) -> None:
    ref = system.spawn(Looking, dispatcher="process")
    assert await ref.ask("inherited") == [0, 1, 2]


async def test_a_death_is_noticed_also_where_signals_are_blocked(system: ActorSystem) -> None:
    blocked = {signal.SIGCHLD, signal.SIGTERM}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
    try:
        ref = system.spawn(Counter, dispatcher="process")
        with pytest.raises(ProcessDied, match="exit status 3"):
            await ref.ask(Die("exit"), timeout=30)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@pytest.mark.parametrize("garbage", [b"\xff" * 4096, b"\x01\0\0\0" + b"\xff" * 4096])
async def test_a_process_that_writes_garbage_to_its_link_is_ended_and_replaced(
    system: ActorSystem, garbage: bytes
) -> None:
    restarts = Heard(system, ActorRestarted)
    ref = system.spawn(Garbling, dispatcher="process")
    with pytest.raises(ProcessDied) as caught:
        await ref.ask(garbage, timeout=30)
    assert isinstance(caught.value.__cause__, ValueError)
    await restarts.wait()
    assert await ref.ask("fine", timeout=30) == "fine"


async def test_a_snapshot_has_its_process_number(system: ActorSystem) -> None:
    ref = system.spawn(Counter, dispatcher="process")
    pid = await ref.ask(Pid())
    assert [each.pid for each in system.snapshot()] == [pid]


async def test_other_nodes_reach_the_children_that_it_has_in_its_process() -> None:
    async with (
        ActorSystem("here", bind="inproc://here", **PATIENT) as here,
        ActorSystem("there", bind="inproc://there", **PATIENT) as there,
    ):
        ref = here.spawn(Parent, dispatcher="process", name="parent")
        kid: Any = await ref.ask("kid", timeout=30)
        afar = there.ref(str(kid.address))
        assert await afar.ask("hello", timeout=30) == "hello"


@pytest.fixture
async def seen(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ActorSystem]:
    """A system with access for `holon attach`."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    async with ActorSystem("seen", attach=True, **PATIENT) as system:
        yield system


async def inspected(system: ActorSystem, path: str) -> Any:
    admin = system.lookup("/system/admin")
    assert admin is not None
    return await admin.ask(Inspect(path), timeout=30)


async def test_the_stack_of_a_blocked_process_can_be_read(
    seen: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holon_actors.actors.process.stack_dumps._REPLY_S", 30.0)
    monkeypatch.setattr("holon_actors.actors.process.stack_dumps._QUIET_S", 1.0)
    ref = seen.spawn(Blocking, dispatcher="process", name="stuck")
    path = tmp_path / "go"
    asked = asyncio.ensure_future(ref.ask([str(path), True], timeout=30))
    await iterate_until(path.with_suffix(".reached").exists)
    for detail in await asyncio.gather(*(inspected(seen, "/user/stuck") for _ in range(2))):
        assert detail.stack.where == "process"
        assert detail.stack.frames[0].function == "receive"
        assert detail.stack.frames[0].file.endswith("kit.py")
        assert detail.stack.frames[0].code
    path.touch()
    assert await asked == "done"


async def test_a_suspended_process_is_reported_as_not_answering(seen: ActorSystem) -> None:
    ref = seen.spawn(Looking, dispatcher="process", name="stopped")
    await ref.ask("surroundings")
    pid = next(each.pid for each in seen.snapshot() if each.path == "/user/stopped")
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    ref.tell("surroundings")
    await iterations()
    try:
        detail = await inspected(seen, "/user/stopped")
    finally:
        os.kill(pid, signal.SIGCONT)
    assert "does not respond" in detail.stack.waits_for
    assert await ref.ask("inherited") == [0, 1, 2]


async def test_a_process_has_the_values_of_its_spawn_and_the_variables_that_are_new(
    system: ActorSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refs = []
    for word in ("first", "second", "last"):
        (tmp_path / word).mkdir()
        monkeypatch.chdir(tmp_path / word)
        refs.append(system.spawn(Looking, dispatcher="process"))
        monkeypatch.setenv("HOLON_TEST_WORD", word)
    (tmp_path / "second").rmdir()
    assert [await ref.ask("surroundings") for ref in refs] == [
        ["last", str(tmp_path / "first")],
        ["first", str(tmp_path / "last")],
        ["second", str(tmp_path / "last")],
    ]


class Preparing(Actor):
    def started(self) -> None:
        os.environ["HOLON_TEST_WORD"] = "prepared"


async def word_of_last_child(system: ActorSystem) -> str:
    await until(lambda: system.lookup("/user/tree/last") is not None)
    word, _ = await system.lookup("/user/tree/last").ask("surroundings")
    return word


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_supervised_process_sees_what_an_earlier_sibling_has_prepared(
    system: ActorSystem, monkeypatch: pytest.MonkeyPatch, dispatcher: str
) -> None:
    monkeypatch.setenv("HOLON_TEST_WORD", "of the spawn")
    first = Child(Preparing, dispatcher=dispatcher)
    last = Child(Looking, name="last", dispatcher="process")
    system.spawn(Supervisor, name="tree", children=[first, last])
    assert await word_of_last_child(system) == "prepared"


async def test_a_supervised_process_behind_other_processes_has_the_values_of_the_spawn(
    system: ActorSystem, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOLON_TEST_WORD", "of the spawn")
    children = [Child(Looking, name=name, dispatcher="process") for name in ("first", "last")]
    system.spawn(Supervisor, name="tree", children=children)
    await iterate_until(lambda: system.lookup("/user/tree/last") is not None)
    monkeypatch.setenv("HOLON_TEST_WORD", "for the next supervisor")
    assert await word_of_last_child(system) == "of the spawn"
