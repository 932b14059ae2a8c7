"""Crash tests, timelines and simulation reports cover entities as they cover jobs."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.testing import CrashTestFailed, Simulation, TestEngine, crash_test

rings: list[str] = []


@pytest.fixture(autouse=True)
def pictures_in_a_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


@flow
async def ring_bell(name: str) -> None:
    rings.append(name)


@flow(durable=True)
async def ring_later(name: str) -> None:
    await flows.sleep("2h")
    await ring_bell(name)


@dataclass
class Snoozes:
    count: int = 0


class Alarm(Entity[Snoozes]):
    def receive(self, message: str, sender: object) -> None:
        match message:
            case "next year":
                self.remind("once", "start job", after="365d")
            case "hourly":
                self.remind("hourly", "ring", every="1h")
            case "hourly job":
                self.remind("hourly", "start job", every="1h")
            case "snooze" if self.state.count < 3:
                self.state.count += 1
                self.remind("snooze", "snooze", after="1d")
            case "forever":
                self.remind("forever", "forever", after="1s")
            case "start job":
                self.submit(ring_later, self.key)
            case "break":
                raise KeyError("no bell")
            case _:
                rings.append(message)


class Unstartable(Entity[Snoozes]):
    def started(self) -> None:
        raise OSError("no battery")

    def receive(self, message: str, sender: object) -> None:
        pass


def crash_test_of(messages, invariant, faults=("duplicate",)):
    def scenario(engine):
        rings.clear()
        for message in messages:
            engine.ref(Alarm, "ada").send(message, id=message)

    return crash_test(scenario, invariant, faults=faults, flows=[ring_later], entities=[Alarm])


@pytest.mark.slow
def test_a_crash_test_explores_the_job_that_a_reminder_starts():
    with pytest.raises(CrashTestFailed, match="crash after ring_bell#1"):
        crash_test_of(["next year"], lambda _: rings == ["ada"], faults=["crash"])


def test_a_repeating_reminder_fires_once_and_its_turn_is_a_point():
    with pytest.raises(CrashTestFailed, match=r"crash after Alarm\.str#2"):
        crash_test_of(["hourly"], lambda _: rings == ["ring"], faults=["crash"])


def test_a_reminder_that_is_set_again_fires_again():
    crash_test_of(["snooze"], lambda _: rings == ["snooze"])


@pytest.mark.slow
def test_endless_reminders_end_with_a_warning_of_the_one_that_has_not_fired():
    with pytest.warns(
        UserWarning, match="reminder 'once' of stored actor Alarm 'ada' has not fired"
    ):
        crash_test_of(["forever", "next year"], lambda _: not rings)


@pytest.mark.slow
def test_a_repeating_reminder_whose_jobs_overlap_does_not_keep_a_crash_test_running():
    with pytest.warns(UserWarning, match="have not finished"):
        crash_test_of(["hourly job"], lambda _: 0 < len(rings) <= 50)


def test_a_crash_test_retries_a_failed_message_and_warns_of_its_dead_letter():
    with pytest.warns(UserWarning, match="1 dead letter.*Alarm 'ada'.*no bell"):
        crash_test_of(["break", "ring"], lambda _: rings == ["ring"])


def test_a_simulation_ends_although_a_crashed_node_has_asked_an_entity():
    async def scenario(sim):
        has_asked = asyncio.Event()

        async def ask(_system):
            await DurableEngine(sim.store()).ref(Alarm, "ada").ask("ring")
            has_asked.set()

        async with DurableEngine(sim.store(), entities=[Alarm], system=sim.node("host")):
            sim.node("web", start=ask)
            await has_asked.wait()
            sim.crash("web")

    Simulation(seed=1).run(scenario)


def test_a_timeline_has_failed_turns_failed_hooks_and_dead_letters():
    with TestEngine(entities=[Alarm, Unstartable]) as engine:
        engine.ref(Alarm, "ada").send("break")
        with pytest.raises(OSError, match="no battery"):
            engine.ref(Unstartable, "bob").ask("ring")
        engine.advance("1h")
    assert engine.timeline.count("fails in str: KeyError: 'no bell'") == 5
    assert engine.timeline.count("the message is now a dead letter: KeyError") == 1
    assert "fails in started(): OSError: no battery" in engine.timeline


@pytest.mark.slow
@pytest.mark.parametrize("has_own_system", [False, True])
def test_the_trace_of_a_program_has_its_turns_and_jobs_and_no_actor_of_an_engine(has_own_system):
    async def scenario(sim):
        async def start(system):
            given = None if has_own_system else system
            await DurableEngine(
                sim.store(), flows=[ring_later], entities=[Alarm], system=given
            ).start()

        sim.node("a", start=start)
        async with DurableEngine(sim.store()) as client:
            await client.ref(Alarm, "ada").send("start job")
            await client.ref(Alarm, "ada").send("break")
            await asyncio.sleep(3 * 3600)

    simulation = Simulation(seed=1)
    simulation.run(scenario)
    trace = simulation.trace.of_program()
    assert {event.kind for event in trace} == {"started", "turn", "error", "job", "step"}, str(
        trace
    )
    events = [(event.node, event.whom, event.what) for event in trace]
    assert ("a", "entity Alarm 'ada'", "'start job'") in events
    assert events.count(("a", "entity Alarm 'ada'", "fails in str: KeyError: 'no bell'")) == 5
    texts = [event.what for event in trace]
    assert "the message is now a dead letter: KeyError: 'no bell'" in texts
    assert texts[-2:] == ["ring_bell is done", "ring_later is done"]
