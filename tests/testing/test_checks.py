"""Each way to state a check can fail, and a run that has not done what was asked says so."""

import asyncio
from datetime import UTC, datetime

import numpy as np
import pytest
from hypothesis import Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import Schedule
from holon_actors.durable.testing import driver
from holon_actors.testing import (
    ExpectationFailed,
    FaultPlan,
    InvariantBroken,
    JobStuck,
    NotInTime,
    Simulation,
    SimulationFailure,
    TestEngine,
    Verdict,
    always,
    crash_test,
    eventually,
    explore,
    simulated,
)
from holon_actors.testing.stateful import SimulationMachine, initialize, invariant, rule
from tests.testing.kit import Counter, Get

FEW = settings(
    max_examples=8,
    stateful_step_count=3,
    deadline=None,
    database=None,
    derandomize=True,
    phases=[Phase.generate],
    report_multiple_bugs=False,
)


async def async_false(*_):
    return False


async def async_raises(*_):
    raise AssertionError("wrong")


async def forgets_await(*_):
    return async_false()


def raises(*_):
    raise AssertionError("wrong")


failing = pytest.mark.parametrize(
    "check",
    [
        lambda *_: False,
        lambda *_: np.False_,
        lambda *_: Verdict(False, "wrong", ()),
        raises,
        async_false,
        async_raises,
        forgets_await,
    ],
)


async def idles(sim):
    await asyncio.sleep(1)


class Nodes(SimulationMachine):
    @initialize()
    def start(self):
        self.sim.node("a", start=lambda system: None)

    @rule()
    async def wait(self):
        await asyncio.sleep(5)


@flow(durable=True)
async def tick() -> None:
    pass


@flow(durable=True)
async def naps() -> str:
    await flows.sleep("30m")
    return "awake"


@failing
def test_always_fails(check):
    async def with_block(sim):
        with always(check):
            await idles(sim)

    async def with_method(sim):
        sim.always(check)

    for scenario in (with_block, with_method):
        with pytest.raises(AssertionError, match=r"violated|wrong"):
            Simulation().run(scenario)


def test_always_checks_the_last_step_of_its_block():
    async def scenario(sim):
        debts = []
        with always(lambda: not debts):
            await idles(sim)
            debts.append(1)

    with pytest.raises(InvariantBroken):
        Simulation().run(scenario)


def test_always_refuses_a_predicate_that_waits():
    async def scenario(sim):
        counter = sim.node("a").spawn(Counter)
        sim.always(lambda: counter.ask(Get()))

    with pytest.raises(ConfigError, match="waits"):
        Simulation().run(scenario)


@failing
def test_eventually_fails(check):
    with pytest.raises(NotInTime):
        Simulation().run(lambda sim: eventually(check, within=1))


@failing
def test_the_expectation_of_a_probe_fails(check):
    async def scenario(sim):
        probe = sim.probe()
        probe.ref.tell(1)
        await probe.expect(check)

    with pytest.raises((ExpectationFailed, AssertionError), match=r"expected|wrong"):
        Simulation().run(scenario)


@failing
def test_a_liveness_check_fails(check):
    with pytest.raises(SimulationFailure, match=r"returned False|wrong"):
        simulated(seeds=1, liveness=check, shrink_s=0)(idles)()


def test_a_liveness_check_may_return_nothing_or_zero_but_no_generator():
    for result in (None, 0, np.array([True, True])):
        assert explore(idles, seeds=1, liveness=lambda sim, result=result: result).runs == 1
    with pytest.raises(SimulationFailure, match="generator"):
        explore(idles, seeds=1, liveness=lambda sim: (False for _ in "a"), shrink_s=0)


@failing
def test_the_invariant_of_a_machine_fails(check):
    machine = type("Machine", (Nodes,), {"holds": invariant()(check)})
    with pytest.raises(AssertionError, match=r"returned False|wrong"):
        run_state_machine_as_test(machine, settings=FEW)


@failing
def test_the_invariant_of_a_crash_test_fails(check):
    async def scenario(engine):
        await engine.submit(tick)

    with pytest.raises(AssertionError, match=r"returned False|wrong"):
        crash_test(scenario, check, flows=[tick])


@pytest.mark.parametrize("faults", [FaultPlan.swarm(), FaultPlan(crash_every_s=2)])
def test_a_machine_gets_the_faults_of_its_options(faults):
    kinds = set()

    class Machine(Nodes):
        options = {"faults": faults, "steps_max": 5_000}  # noqa: RUF012

        def teardown(self):
            kinds.update(event.kind for event in self.sim.trace)
            super().teardown()

    run_state_machine_as_test(Machine, settings=FEW)
    assert "crashed" in kinds


@pytest.mark.parametrize(("rule_name", "fault"), [("pause", "pause"), ("heal", "partition")])
def test_a_machine_that_replaces_the_rule_of_its_fault_gets_a_warning(rule_name, fault):
    attributes = {"faults": fault, rule_name: lambda self: None}
    with pytest.warns(UserWarning, match=f"{rule_name} replaces a rule of the fault"):
        machine = type("Machine", (SimulationMachine,), attributes)()
    machine.teardown()


def test_a_teardown_without_that_of_the_base_class_gets_a_warning():
    machine = type("Machine", (SimulationMachine,), {"teardown": lambda self: None})()
    with pytest.warns(UserWarning, match="hides the errors"):
        machine.teardown()
    SimulationMachine.teardown(machine)


def test_settings_that_would_test_nothing_are_refused():
    with pytest.raises(ConfigError, match="'pauses'"):
        type("Machine", (Nodes,), {"faults": ("pauses",)})()
    with pytest.raises(ConfigError, match="teardown"):
        type("Machine", (Nodes,), {"teardown": async_raises})()
    with pytest.raises(ConfigError, match="at least one seed"):
        explore(idles, seeds=0)
    with pytest.raises(ConfigError, match="FaultPlan"):
        explore(idles, faults=["crash"])
    with pytest.raises(ConfigError, match="ask_cycles"):
        Simulation(ask_cycles="raise")


def test_a_fault_that_was_never_injected_is_reported():
    with pytest.warns(UserWarning, match=r"\['crash'\]"):
        explore(idles, seeds=2, faults=FaultPlan(crash_every_s=0.1))


@pytest.mark.parametrize(
    "attributes", [{"faults": ("crash",)}, {"options": {"faults": FaultPlan(crash_every_s=1)}}]
)
def test_a_machine_reports_that_it_had_no_node_to_crash(attributes):
    machine = type("Machine", (SimulationMachine,), attributes)()
    machine.run_step(lambda self: self.sim.node("a"), 0)
    with pytest.warns(UserWarning, match="needs a node with a `start`"):
        machine.teardown()


@pytest.mark.parametrize("is_explored", [False, True])
@pytest.mark.parametrize(
    ("plan", "need"),
    [
        (FaultPlan(pause_every_s=0.1), "a node with a `start`"),
        (FaultPlan(partition_every_s=0.1), "two nodes"),
        (FaultPlan(clog_every_s=0.1), "two nodes"),
        (FaultPlan(disk_error=0.5), "sim.disk"),
        (FaultPlan(store_loss=0.5), "sim.store"),
        (FaultPlan(skew_every_s=3600), "more virtual time"),
    ],
)
def test_a_run_reports_a_fault_that_it_could_not_have(plan, need, is_explored):
    async def one_node(sim):
        sim.node("a")
        await asyncio.sleep(1)

    def run():
        if is_explored:
            explore(one_node, seeds=3, faults=plan)
        else:
            Simulation(faults=plan).run(one_node)

    with pytest.warns(UserWarning, match=f"{plan.active[0]}.* never injected.*{need}") as caught:
        run()
    assert len(caught) == 1


def test_a_single_run_that_had_no_fault_by_chance_is_not_reported():
    async def short(sim):
        sim.node("a", start=lambda _: None)
        await asyncio.sleep(0.1)

    simulation = Simulation(faults=FaultPlan(crash_every_s=5))
    simulation.run(short)
    assert "crashed" not in {event.kind for event in simulation.trace}


@pytest.mark.slow
def test_a_schedule_does_not_use_up_the_skips_of_a_sleeping_job(monkeypatch):
    monkeypatch.setattr(driver, "_SKIPS_MAX", 10)
    parent = flow(flows.child(naps), name="parent")
    arguments = {"flows": [parent, tick], "schedules": [Schedule(tick, every="1m")]}
    arguments["start"] = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)
    with TestEngine(**arguments) as engine:
        assert engine.execute(parent) == "awake"

    def has_finished(engine):
        return engine.job("nap").result(timeout=0) == "awake"

    only = "crash during sleep#1"
    assert crash_test(lambda e: e.submit(parent, id="nap"), has_finished, only=only, **arguments)


def test_a_crash_test_reports_a_job_that_has_not_finished(monkeypatch):
    @flow(durable=True)
    async def polls() -> None:
        while True:
            await flows.sleep("1s")

    @flow(durable=True)
    async def waits() -> None:
        await flows.wait_for_event("approved")

    monkeypatch.setattr(driver, "_SKIPS_MAX", 10)
    with pytest.raises(JobStuck, match="10 skips"):
        crash_test(lambda engine: engine.submit(polls), lambda engine: True, flows=[polls])
    with pytest.warns(UserWarning, match="have not finished"):
        crash_test(lambda e: e.submit(waits), lambda e: True, flows=[waits], faults="crash")


def test_an_exhaustive_test_that_ends_before_the_last_order_warns():
    @simulated(seeds=2, strategy="exhaustive")
    async def scenario(sim):
        await asyncio.gather(*(asyncio.sleep(0) for _ in range(4)))

    with pytest.warns(UserWarning, match="2 runs have not covered all orders"):
        scenario()
