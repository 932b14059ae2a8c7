"""The fork server that all systems of a process share."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from holon_actors import ActorSystem, blocking
from holon_actors.actors.process import forkserver_process
from holon_actors.actors.process.forkserver_process import end_idle
from tests.actors.kit import PATIENT, iterate_until
from tests.actors.process.kit import Add, Counter, Looking, Pid
from tests.support.forks import in_fork

ROOT = Path(__file__).resolve().parents[3]


async def forkserver_used() -> int:
    """Run a system with a process actor, and return the id of its fork server."""
    async with ActorSystem("test", **PATIENT) as system:
        assert await system.spawn(Counter, dispatcher="process").ask(Add(1), timeout=30) == 1
        return system._processes.forkserver().pid


async def test_systems_one_after_another_share_it() -> None:
    assert await forkserver_used() == await forkserver_used()


async def test_it_outlives_the_thread_that_has_started_it() -> None:
    end_idle()
    with blocking.ActorSystem("first") as system:  # its event loop has a thread of its own
        first = psutil.Process(system.spawn(Counter, dispatcher="process").ask(Pid(), timeout=30))
        forkserver = first.ppid()
    assert await forkserver_used() == forkserver


async def test_it_ends_by_itself_when_no_system_needs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    end_idle()
    monkeypatch.setattr(forkserver_process, "_IDLE_S", 0.0)
    former = await forkserver_used()
    process = psutil.Process(former)
    await iterate_until(lambda: process.status() == psutil.STATUS_ZOMBIE)
    assert await forkserver_used() != former
    assert not psutil.pid_exists(former)


async def test_a_system_gets_another_one_after_a_change_that_processes_inherit() -> None:
    former = await forkserver_used()
    before = os.umask(0o027)
    try:
        assert await forkserver_used() != former
    finally:
        os.umask(before)
    assert not psutil.pid_exists(former)


async def test_a_forked_process_starts_its_own() -> None:
    first = await forkserver_used()
    second = await asyncio.to_thread(in_fork, lambda: asyncio.run(forkserver_used()))
    assert int(second) != first
    assert await forkserver_used() == first


async def test_a_process_writes_to_the_present_output(
    capfd: pytest.CaptureFixture[str], system: ActorSystem
) -> None:
    with capfd.disabled():
        await system.spawn(Counter, dispatcher="process").ask(Pid(), timeout=30)
    await system.spawn(Looking, dispatcher="process").ask("print", timeout=30)
    assert capfd.readouterr().out == "printed\n"


_PROGRAM = """
import asyncio
from tests.actors.process.test_forkserver_process import forkserver_used
print(asyncio.run(forkserver_used()))
"""


def test_it_ends_with_the_program() -> None:
    command = [sys.executable, "-W", "default", "-c", _PROGRAM]
    program = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert not psutil.pid_exists(int(program.stdout))
    assert "ResourceWarning" not in program.stderr
