from __future__ import annotations

import asyncio
import inspect
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings, strategies

from holon_actors import ConfigError
from holon_actors.testing import (
    FaultPlan,
    Simulation,
    SimulationFailure,
    explore,
    faults,
    simulated,
)
from tests.testing.kit import Get, Put, Register, lost_update

SEEN: list[int] = []


@pytest.fixture
def start() -> int:
    return 3


@simulated(seeds=5)
@pytest.mark.parametrize("value", [4, 5])
async def test_fixtures_and_parameters_are_passed_on(
    sim: Simulation, start: int, value: int
) -> None:
    register = sim.node("a").spawn(Register, start)
    assert await register.ask(Get()) == 3
    register.tell(Put(value))
    assert await register.ask(Get()) in (4, 5)


class TestInAClass:
    @simulated
    async def test_methods_work_too(self, sim: Simulation) -> None:
        assert isinstance(self, TestInAClass)
        assert sim.seed < 200


@simulated(seeds=1000)
async def fails(sim: Simulation) -> None:
    SEEN.append(sim.seed)
    await lost_update(sim, True)


def test_a_failure_names_the_command_that_runs_it_again(monkeypatch: pytest.MonkeyPatch) -> None:
    SEEN.clear()
    with pytest.raises(SimulationFailure) as caught:
        fails()
    failure = caught.value
    assert f"HOLON_SIM_SEED={failure.seed} pytest" in str(failure)
    monkeypatch.setenv("HOLON_SIM_SEED", str(failure.seed))
    SEEN.clear()
    with pytest.raises(SimulationFailure) as again:
        fails()
    assert SEEN[0] == again.value.seed == failure.seed


def test_the_number_of_seeds_can_be_set_from_outside(monkeypatch: pytest.MonkeyPatch) -> None:
    seeds: list[int] = []

    @simulated(seeds=3, check_determinism=False)
    async def counted(sim: Simulation) -> None:
        seeds.append(sim.seed)

    counted()
    assert seeds == [0, 1, 2]
    monkeypatch.setenv("HOLON_SIM_SEEDS", "7")
    counted()
    assert len(seeds) == 10
    monkeypatch.setenv("HOLON_SIM_SEEDS", "many")
    with pytest.raises(ConfigError, match="many"):
        counted()


def test_a_test_needs_the_parameter_sim_and_hides_it() -> None:
    async def other() -> None: ...

    with pytest.raises(ConfigError, match="needs a parameter named sim"):
        simulated(other)

    @simulated
    async def test(sim: Any, start: int) -> None: ...

    assert list(inspect.signature(test).parameters) == ["start"]
    assert not inspect.iscoroutinefunction(test)


FAILING = """
import asyncio, itertools, pytest
from holon_actors.testing import FaultPlan, simulated

async def race(sim, bad, turns):
    log = []
    async def work(name):
        for _ in range(turns):
            await asyncio.sleep(0)
            log.append(name)
    await asyncio.gather(work("a"), work("b"))
    if "".join(log).startswith(bad):
        raise ValueError(sim.fingerprint())

@pytest.mark.parametrize("text", ['''it's "$HOME" `id` {seed}'''])
@simulated(faults=FaultPlan.swarm(), shrink_s=0)
async def test_random(sim, text):
    await race(sim, "bbab", 3)

@simulated(seeds=3000, strategy="pct", shrink_s=0)
async def test_pct(sim):
    await race(sim, "aaab", 4 + sim.draw("turns", 20))

RUNS = itertools.count()

@simulated(seeds=2000, strategy="exhaustive", shrink_s=0)
async def test_exhaustive(sim):
    await race(sim, "" if next(RUNS) == 1001 else "never", 6)
"""


@pytest.mark.full
@pytest.mark.system
@pytest.mark.timeout(300)
def test_the_printed_command_repeats_the_failure_in_a_new_process(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = --tb=short --assert=plain")
    (tmp_path / "inner").mkdir()
    (tmp_path / "inner" / "test_failing.py").write_text(FAILING)
    env = {k: v for k, v in os.environ.items() if not k.startswith(("HOLON_SIM", "PYTHONHASH"))}
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    env["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{env['PATH']}"

    def failures(command: str) -> list[tuple[str, str]]:
        done = subprocess.run(
            ["sh", "-c", command], cwd=tmp_path / "inner", env=env, capture_output=True, text=True
        )
        return re.findall(
            r"^E .*ValueError: (\w+)\nE +run it again: (.*)", done.stdout, re.MULTILINE
        )

    found = failures("pytest")
    assert len(found) == 3
    for fingerprint, command in found:
        assert failures(command) == [(fingerprint, command)]


@pytest.mark.parametrize("strategy", ["random", "pct", "exhaustive"])
def test_the_printed_line_and_the_shrunk_tape_repeat_the_failure(strategy: Any) -> None:
    async def broken(sim: Simulation) -> None:
        log: list[int] = []

        async def add(number: int) -> None:
            await asyncio.sleep(0)
            log.append(number)

        await asyncio.gather(add(1), add(2))
        assert log == [1, 2]

    with pytest.raises(SimulationFailure) as caught:
        explore(broken, strategy=strategy, faults=FaultPlan.swarm(), shrink_s=0.1)
    failure = caught.value
    names = {**vars(faults), "Simulation": Simulation, "broken": broken}
    with pytest.raises(type(failure.error)):
        eval(failure.replay, names)
    run = failure.shrunk or failure
    options = eval(failure.replay.removesuffix(".run(broken)"), {**names, "Simulation": dict})
    options = {k: v for k, v in options.items() if k in ("strategy", "steps")}
    with pytest.raises(type(failure.error)):
        Simulation.replay(run.tape, faults=run.faults, **options).run(broken)


def test_hypothesis_can_generate_the_other_arguments() -> None:
    calls = []

    @settings(max_examples=3, deadline=None, database=None, derandomize=True)
    @given(amount=strategies.integers(1, 9))
    @simulated(seeds=1)
    async def scenario(sim, amount):
        calls.append((type(sim), amount))

    scenario()

    assert len(set(calls)) == 3
    assert all(kind is Simulation and 1 <= amount <= 9 for kind, amount in calls)
