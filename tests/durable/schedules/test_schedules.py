"""Schedules, on engines in the simulation."""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from holon_actors import flow, flows
from holon_actors.durable import ConfigError, DurableEngine, JobTimeout, KeyReused, Schedule
from holon_actors.durable.schedules.planning import BATCH, plan
from holon_actors.flows import FlowInputError
from holon_actors.persistence.rows.schedule_times import (
    SECOND,
    Times,
    job_id_of,
    moment_of,
    time_of,
)
from tests.durable.kit import simulated


@pytest.fixture
def logged(monkeypatch):
    """The warnings of durable engines, which a simulation keeps from all handlers."""
    lines, logger = [], logging.getLogger("holon_actors.durable")
    monkeypatch.setattr(logger, "warning", lambda text, *args: lines.append(text % args))
    return lines


class Clock:
    """Seconds since the next full minute of the store's clock."""

    @classmethod
    async def of(cls, world):
        clock = cls()
        clock.world, clock.store = world, world.sim.store()
        clock.zero = ((await clock.store.read([])).now // 60 + 1) * 60
        await clock.until(1)
        return clock

    async def until(self, seconds):
        await asyncio.sleep(self.zero + seconds - (await self.store.read([])).now)

    @property
    def ran(self):
        return [round(time.timestamp() - self.zero, 3) for _, time in self.world.ran]


@pytest.mark.slow
@simulated
async def test_each_time_has_one_job_with_three_engines_and_a_short_retention(world):
    clock, every = await Clock.of(world), Schedule(world.step("tick"), every="10s")
    nodes = [await world.start(schedules=[every], retention="1s") for _ in range(3)]
    await clock.until(20.001)
    world.sim.crash(nodes[0])
    await clock.until(55)
    assert sorted(set(clock.ran)) == [10, 20, 30, 40, 50]
    assert len(clock.ran) <= 6  # the crash may have interrupted a step
    assert await world.client.jobs() == []
    (info,) = await world.client.schedules()
    assert (info.name, info.flow, info.expression, info.tz) == ("tick", "tick", "every 10s", "UTC")
    assert (info.last_at, info.next_at) == (clock.zero + 50, clock.zero + 60)
    assert info.last_job == f"tick@{world.ran[-1][1]:%Y-%m-%dT%H:%M:%S}Z"
    assert (info.missed, info.active) == (0, True)


@pytest.mark.parametrize(
    ("catchup", "ran"),
    [("latest", [10, 40, 50]), ("all", [10, 20, 30, 40, 50]), ("skip", [10, 50])],
)
@simulated
async def test_catchup_decides_about_the_times_without_an_engine(world, catchup, ran, logged):
    clock = await Clock.of(world)
    every = Schedule(world.step("tick"), every="10s", catchup=catchup)
    node = await world.start(schedules=[every])
    await clock.until(15)
    await world.stop(node)
    assert not (await world.client.schedules())[0].active
    await clock.until(41)
    await world.start(schedules=[every])
    await clock.until(55)
    assert clock.ran == ran
    assert (await world.client.schedules())[0].missed == 5 - len(ran)
    assert ("skips" in "".join(logged)) == (catchup != "all")


@pytest.mark.parametrize(
    ("options", "ran"),
    [
        ({}, [10, 30, 50]),
        ({"catchup": "all"}, [10, 20, 30]),
        ({"catchup": "skip"}, [10, 40]),
        ({"overlap": True}, [10, 20, 30, 40, 50, 60]),
    ],
)
@simulated
async def test_a_time_is_missed_while_the_previous_job_runs(world, options, ran, logged):
    clock = await Clock.of(world)
    await world.start(schedules=[Schedule(world.step("slow", seconds=23), every=10, **options)])
    await clock.until(65)
    assert clock.ran == ran
    assert ("is unfinished" in "".join(logged)) == ("overlap" not in options)


@simulated
async def test_a_paused_job_does_not_hold_up_its_schedule(world):
    @flow(durable=True)
    async def forgetful() -> None:
        await asyncio.to_thread(print)

    clock = await Clock.of(world)
    await world.start(schedules=[Schedule(forgetful, every="10s")])
    await clock.until(25)
    assert [job.status for job in await world.client.jobs()] == ["paused", "paused"]


@simulated
async def test_changed_times_apply_from_the_start_of_the_newest_engine(world):
    clock, tick = await Clock.of(world), world.step("tick")
    await world.start(schedules=[Schedule(tick, every="20s", catchup="all")])
    await clock.until(31)
    new = await world.start(schedules=[Schedule(tick, "5,25,35,45 * * * * *", catchup="all")])
    await clock.until(50)
    await world.stop(new)
    await clock.until(70)
    assert clock.ran == [20, 35, 45, 60]


@simulated
async def test_times_within_a_second_have_distinct_ids(world):
    clock = await Clock.of(world)
    await world.start(schedules=[Schedule(world.step("tick"), every="250ms", overlap=True)])
    await clock.until(3.2)
    assert clock.ran[-4:] == [2.25, 2.5, 2.75, 3]
    ends = [job.id.rpartition(":")[2] for job in await world.client.jobs(3)]
    assert ends == ["03Z", "02.750Z", "02.500Z"]


@pytest.mark.slow
@simulated
async def test_jobs_get_the_input_and_the_timeout_of_their_schedule(world):
    def nothing() -> str:
        return "ran"

    async def zone(time: datetime) -> str:
        return str(time.tzinfo)

    schedules = [
        Schedule(nothing, every=10),
        Schedule(nothing, every=10, name="again"),
        Schedule(zone, every=10, tz="Asia/Tokyo"),
        Schedule(world.step("echo") | str, every=10, name="given", input=None),
        Schedule(flows.sleep("1h"), every=10, name="late", timeout="2s"),
    ]
    clock = await Clock.of(world)
    await world.start(nothing, schedules=schedules)
    await clock.until(15)
    jobs = {each.name: world.client.job(each.last_job) for each in await world.client.schedules()}
    with pytest.raises(JobTimeout):
        await jobs.pop("late")
    results = {name: await job for name, job in jobs.items()}
    assert results == {"nothing": "ran", "again": "ran", "zone": "Asia/Tokyo", "given": "None"}


@simulated
async def test_a_job_that_was_submitted_under_the_id_of_a_time_is_its_job(world):
    clock, tick = await Clock.of(world), world.step("tick")
    await world.start(schedules=[Schedule(tick, every=10)])
    job = await world.client.submit(tick, "early", id=job_id_of("tick", time_of(clock.zero + 10)))
    await clock.until(15)
    assert (await job, world.ran) == ("early", [("tick", "early")])


@pytest.mark.slow
@simulated
async def test_a_schedule_continues_after_an_outage_of_the_store(world):
    clock = await Clock.of(world)
    every = Schedule(world.step("tick"), every="100ms", catchup="all", overlap=True)
    node = await world.start(schedules=[every])
    await clock.until(2.05)
    world.sim.network.partition([node], ["store"])
    await asyncio.sleep(12)
    world.sim.network.heal()
    await clock.until(30.05)
    tenths = sorted(round(time * 10) for time in clock.ran)
    assert tenths == list(range(tenths[0], tenths[-1] + 1))
    assert tenths[-1] > 250


def berlin(cron, after, most):
    times = Times(cron, None, "Europe/Berlin").after(time_of(after.timestamp()))
    return [f"{moment_of(time):%d %H:%M}" for time in islice(times, most)]


def test_a_skipped_time_runs_at_the_transition_and_a_repeated_one_once():
    assert berlin("30 2 * * *", datetime(2026, 3, 28, 12, tzinfo=UTC), 2) == [
        "29 01:00",
        "30 00:30",
    ]
    autumn = datetime(2026, 10, 25, tzinfo=UTC)
    assert berlin("30 2 * * *", autumn, 2) == ["25 00:30", "26 01:30"]
    assert berlin("30 2 * * *", autumn + timedelta(minutes=70), 1) == ["26 01:30"]
    assert berlin("30 * * * *", autumn, 2) == ["25 00:30", "25 01:30"]


@pytest.mark.parametrize("times", [Times("* * * * * *", None), Times(None, SECOND)])
def test_a_plan_after_ten_years_is_small(times):
    now = 3650 * 86_400 * SECOND + 5
    assert len(plan(times, "all", decided=0, now=now, since=now).jobs) == BATCH
    latest = plan(times, "latest", decided=0, now=now, since=now)
    assert (latest.until, latest.jobs) == (now - 5, (now - 5,))
    assert latest.missed >= 10_000


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({}, "either cron"),
        ({"cron": "* * * * *", "every": 1}, "either cron"),
        ({"cron": "61 * * * *"}, "bad minute"),
        ({"cron": "daily"}, "number of fields"),
        ({"cron": "0 0 30 2 *"}, "day-of-month"),
        ({"cron": 5}, "cron=5"),
        ({"every": 0}, "every=0"),
        ({"every": 1e-9}, "1 ms"),
        ({"every": 1, "tz": "Mars/Olympus"}, "Mars/Olympus"),
        ({"every": 1, "tz": "../etc"}, "time zone"),
        ({"every": 1, "tz": "Europe"}, "time zone"),
        ({"every": 1, "catchup": True}, "catchup"),
        ({"every": 1, "overlap": "skip"}, "overlap"),
        ({"every": 1, "name": "n" * 500}, "name"),
    ],
)
def test_an_invalid_schedule_names_its_cause(options, named):
    with pytest.raises(ConfigError, match=named):
        Schedule(berlin, **options)


def test_an_engine_rejects_schedules_that_cannot_run():
    def count(number: int) -> int:
        return number

    valid = [Schedule(count, every=n, input=1, tz=ZoneInfo("Asia/Tokyo")) for n in (1, 2)]
    with pytest.raises(ConfigError, match="two schedules have the name 'count'"):
        DurableEngine(":memory:", (), valid)
    with pytest.raises(FlowInputError, match="number"):
        DurableEngine(":memory:", (), [Schedule(count, every=1)])
    with pytest.raises(ConfigError, match="schedules"):
        DurableEngine(":memory:", (), [count])


@pytest.mark.parametrize("early_s", [0.07, -0.07])
@simulated
async def test_a_submit_under_the_id_of_a_time_that_is_due_makes_one_job(world, early_s):
    clock, tick = await Clock.of(world), world.step("tick")
    store, commit = world.sim.store(), world.sim.store().commit

    async def slow_commit(writes):
        await asyncio.sleep(0.15)
        return await commit(writes)

    store.commit = slow_commit
    await world.start(schedules=[Schedule(tick, every=10, input="scheduled")])
    job_id = job_id_of("tick", time_of(clock.zero + 10))
    await clock.until(10 - early_s)
    try:
        await world.client.submit(tick, "manual", id=job_id)
        wanted = "manual"
    except KeyReused:
        wanted = "scheduled"
    await clock.until(15)
    assert [(each.id, each.status) for each in await world.client.jobs()] == [(job_id, "done")]
    assert world.ran == [("tick", wanted)]
