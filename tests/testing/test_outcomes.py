"""What ends a test does so wherever it is raised, and whoever catches it."""

from __future__ import annotations

import asyncio
import os
import sqlite3
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Actor, flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.testing import (
    CrashTestFailed,
    RealWorldRefused,
    Simulation,
    TestEngine,
    crash_test,
)
from holon_actors.testing.stateful import SimulationMachine

ACT: list[Callable[[], object]] = []


def nothing_raises() -> None:
    with pytest.raises(KeyError):
        pass


OF_PYTEST = [
    (lambda: pytest.fail("no"), pytest.fail.Exception),
    (lambda: pytest.skip("no"), pytest.skip.Exception),
    (lambda: pytest.xfail("no"), pytest.xfail.Exception),
    (nothing_raises, pytest.fail.Exception),
]


class Acting(Actor):
    def receive(self, message: Any, sender: Any) -> None:
        ACT[0]()


@dataclass
class Count:
    value: int = 0


class Counter(Entity[Count]):
    def receive(self, message: str, sender: Any) -> None:
        ACT[0]()


@flow
async def async_step() -> None:
    ACT[0]()


@flow
def sync_step() -> None:
    ACT[0]()


@flow(durable=True)
async def job(where: str) -> None:
    with suppress(Exception):
        if where == "job":
            ACT[0]()
        await (async_step() if where == "async step" else flows.step(sync_step))


async def start(engine: Any, where: str) -> None:
    if where == "entity":
        await engine.ref(Counter, "a").send("go")
    else:
        await engine.submit(job, where)


IN_JOBS = ["job", "async step", "sync step", "entity"]


@pytest.mark.parametrize("where", ["actor", "scenario", "gather", *IN_JOBS])
@pytest.mark.parametrize(("act", "kind"), [*OF_PYTEST, (lambda: time.sleep(1), RealWorldRefused)])
def test_nothing_in_a_simulation_hides_an_outcome(where: str, act: Any, kind: Any) -> None:
    ACT[:] = [act]

    async def scenario(sim: Simulation) -> None:
        if where == "actor":
            sim.node("a").spawn(Acting).tell("go")
            await asyncio.sleep(1)
        elif where == "scenario":
            with suppress(Exception):
                act()
        elif where == "gather":
            await asyncio.gather(async_step(), return_exceptions=True)
        else:
            async with DurableEngine(sim.store(), flows=[job], entities=[Counter]) as engine:
                await start(engine, where)
                await asyncio.sleep(5)

    with pytest.raises(kind):
        Simulation().run(scenario)


def test_a_state_machine_fails_for_a_refusal_in_an_actor() -> None:
    ACT[:] = [lambda: time.sleep(1)]
    machine = SimulationMachine()
    with pytest.raises(RealWorldRefused):  # noqa: PT012
        try:
            machine.run_step(lambda self: self.sim.node("a").spawn(Acting).tell("go"), 0)
            machine.run_step(lambda _: asyncio.sleep(1), 0)
        finally:
            machine.teardown()


def test_a_scenario_may_expect_an_outcome_by_its_name() -> None:
    ACT[:] = [lambda: time.sleep(1)]

    async def scenario(sim: Simulation) -> None:
        with pytest.raises(RealWorldRefused):
            await sim.node("a").spawn(Acting).ask("go")
        with pytest.raises(pytest.fail.Exception):
            nothing_raises()
        await asyncio.sleep(1)

    Simulation().run(scenario)


def test_a_library_may_try_a_socket_when_it_is_imported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "import socket\ntry: HAS = socket.socket()\nexcept Exception: HAS = False\n"
    (tmp_path / "tries_a_socket.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)

    async def scenario(sim: Simulation) -> Any:
        __import__("tries_a_socket")
        return sys.modules.pop("tries_a_socket").HAS

    assert Simulation().run(scenario) is False


@pytest.mark.parametrize("where", IN_JOBS)
@pytest.mark.parametrize(("act", "kind"), OF_PYTEST[:2])
async def test_a_test_engine_hides_no_outcome(where: str, act: Any, kind: Any) -> None:
    ACT[:] = [act]
    with pytest.raises(kind):  # noqa: PT012
        async with TestEngine([job], entities=[Counter]) as engine:
            await start(engine, where)
            await engine.run_until_idle()


@pytest.mark.parametrize("where", IN_JOBS[:3])
def test_the_fixture_raises_an_outcome_in_the_call_that_waits(
    where: str, holon_engine: Any
) -> None:
    ACT[:] = [nothing_raises]
    engine = holon_engine([job])
    engine.submit(job, where)
    with pytest.raises(pytest.fail.Exception):
        engine.run_until_idle()


def test_a_crash_test_hides_no_outcome_of_a_step() -> None:
    ACT[:] = [nothing_raises]
    with pytest.raises(pytest.fail.Exception):
        crash_test(lambda engine: engine.submit(job, "async step"), lambda _: True, flows=[job])


@pytest.mark.parametrize("is_async", [False, True])
def test_a_crash_test_names_the_fault_after_which_a_job_fails_the_test(is_async: bool) -> None:
    ACT[:] = [list]

    @flow(durable=True)
    async def careful() -> None:
        try:
            await async_step()
        except Exception:  # noqa: BLE001
            pytest.fail("no")

    async def scenario(engine: Any) -> None:
        await (await engine.submit(careful))

    chosen = scenario if is_async else lambda engine: engine.submit(careful).result()
    with pytest.raises(CrashTestFailed, match="error"):
        crash_test(chosen, lambda _: True, faults=["error"], flows=[careful])


def test_an_outcome_ends_the_run_before_more_time_passes() -> None:
    ACT[:] = [lambda: pytest.fail("Timeout")]
    reached = []

    async def scenario(sim: Simulation) -> None:
        sim.node("a").spawn(Acting).tell("go")
        await asyncio.sleep(1)
        reached.append(True)

    with pytest.raises(pytest.fail.Exception):
        Simulation().run(scenario)
    assert not reached


def test_only_the_opening_of_a_file_for_writing_is_refused(tmp_path: Path) -> None:
    async def scenario(sim: Simulation) -> None:
        with pytest.raises(RealWorldRefused):
            (tmp_path / "new").write_text("")
        opened.write("written")
        os.mkdir(tmp_path / "folder")  # noqa: PTH102
        os.rename(tmp_path / "old", tmp_path / "renamed")  # noqa: PTH104
        os.remove(tmp_path / "removed")  # noqa: PTH107
        with closing(sqlite3.connect(tmp_path / "db")) as db:
            db.execute("create table t (a)")

    (tmp_path / "removed").touch()
    with (tmp_path / "old").open("w") as opened:
        Simulation().run(scenario)
    assert {each.name for each in tmp_path.iterdir()} == {"folder", "renamed", "db"}
    assert (tmp_path / "renamed").read_text() == "written"
