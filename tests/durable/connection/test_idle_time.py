"""A simulation skips the time in which engines would only poll, and behaves as if they had."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity, Schedule
from holon_actors.testing import Simulation, SimulationDeadlock
from tests.durable.kit import LEASE_S, World

DAY = 86_400


def run(scenario, days=40):
    """Polling for one hour would take more steps."""
    Simulation(seed=1, time_max=days * DAY, steps_max=100_000).run(scenario)


@flow(durable=True)
async def trial() -> str:
    try:
        return await flows.wait_for_event("plan", str, timeout="7d")
    except flows.FlowTimeout:
        return "free"


@pytest.mark.parametrize("is_private", [False, True])
def test_waits_of_weeks_end_on_time_and_finished_jobs_expire(is_private):
    async def scenario(sim):
        async with DurableEngine(":memory:" if is_private else sim.store(), [trial]) as engine:
            await asyncio.sleep(DAY)
            assert await engine.execute(trial) == "free"
            assert 0 <= sim.time() - 8 * DAY < 1
            job = await engine.submit(trial)
            await asyncio.sleep(6 * DAY)
            await engine.send_event(job.id, "plan", "pro")
            assert await job == "pro"
            assert sim.time() - 14 * DAY < 2
            await asyncio.sleep(DAY + 5)
            assert [each.id for each in await engine.jobs()] == [job.id]

    run(scenario)


@pytest.mark.slow
def test_a_schedule_fires_on_time_for_days_and_waits_for_a_long_job():
    async def scenario(sim):
        world, times = World(sim), []

        @flow
        async def report() -> None:
            times.append(round(sim.time()))
            await asyncio.sleep(2.5 * DAY if len(times) == 2 else 0)

        for _ in range(2):
            await world.start(schedules=[Schedule(report, cron="0 0 * * *")])
        await asyncio.sleep(6 * DAY + 1)
        assert times == [DAY, 2 * DAY, 4.5 * DAY, 5 * DAY, 6 * DAY]

    run(scenario)


async def a_day_into_a_step(sim):
    """Return a world with two engines, and the node of the one that runs a long step."""
    world = World(sim)
    step = world.step("long", seconds=2 * DAY)
    node = await world.start(step)
    await world.client.submit(step)
    await world.until_ran("long")
    await world.start(step)
    await asyncio.sleep(DAY)
    return world, node


@pytest.mark.parametrize("fault", ["crash", "pause", "cut"])
def test_an_idle_engine_keeps_its_lease_until_it_has_a_fault(fault):
    async def scenario(sim):
        world, node = await a_day_into_a_step(sim)
        sim.network.cut(node, "store") if fault == "cut" else getattr(sim, fault)(node)
        await asyncio.sleep(LEASE_S / 2)
        assert world.runs["long"] == 1
        await asyncio.sleep(LEASE_S / 2 + 2)
        assert world.runs["long"] == 2

    run(scenario)


def test_an_idle_engine_whose_clock_is_too_slow_renews_by_the_clock_of_the_store():
    async def scenario(sim):
        world, node = await a_day_into_a_step(sim)
        sim.skew(node, drift=-0.9)
        await asyncio.sleep(2 * LEASE_S)
        assert world.runs["long"] == 1

    run(scenario)


def test_an_idle_engine_notices_within_a_poll_that_its_clock_was_set():
    async def scenario(sim):
        world = World(sim)
        node = await world.start(trial)
        connection = world.engines[node]._runner.connection
        await asyncio.sleep(DAY)
        before = connection._context.run(connection.now)
        sim.skew(node, offset=100)
        await asyncio.sleep(0.25)
        assert connection._context.run(connection.now) - before == pytest.approx(0.25, abs=0.1)

    run(scenario)


def test_a_wait_for_something_that_never_comes_is_a_deadlock():
    async def scenario(sim):
        async with DurableEngine(sim.store(), [trial]) as engine:
            await engine.execute("missing", 1)

    with pytest.raises(SimulationDeadlock, match=r"JobClient\.execute"):
        run(scenario)


@dataclass
class Rings:
    count: int = 0


class Alarm(Entity[Rings]):
    def receive(self, message: str, sender: object) -> int:
        if message == "set":
            self.remind("ring", "ring", after="7d")
        self.state.count += message == "ring"
        return self.state.count


def test_the_reminder_of_an_entity_comes_after_a_week():
    async def scenario(sim):
        async with DurableEngine(sim.store(), entities=[Alarm]) as engine:
            alarm = engine.ref(Alarm, "a")
            await alarm.ask("set")
            await asyncio.sleep(7 * DAY - 2)
            assert await alarm.ask("count") == 0
            await asyncio.sleep(4)
            assert await alarm.ask("count") == 1

    run(scenario)
