"""Schedules that clients put into a store, on engines in the simulation and on real stores."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import pytest

from holon_actors import blocking, current_call, flow, flows, testing
from holon_actors.durable import (
    CodecError,
    ConfigError,
    DurableEngine,
    JobTimeout,
    KeyReused,
    Schedule,
)
from holon_actors.durable.client import schedule_reports
from holon_actors.durable.schedules import scheduler
from holon_actors.durable.schedules.planning import after_plan, plan, replacing
from holon_actors.flows import FlowInputError
from holon_actors.persistence.rows import job_id_of, schedule_rows, time_of
from holon_actors.storage.store import StoreFailure
from holon_actors.testing import explore
from tests.durable.kit import simulated
from tests.durable.schedules.test_schedules import Clock, logged
from tests.durable.simulation.schedules import random_schedules
from tests.support.soak import SOAK, runs

__all__ = ["logged"]


@dataclass
class Customer:
    number: int


def rows_of(world, first_bytes=b"cry"):
    return {key: row for key, row in world.sim.store().table.rows.items() if key[:1] in first_bytes}


async def put_many(world, count, flow_name, **options):
    names = [f"{flow_name}-{at:04}" for at in range(count)]
    schedules = [Schedule(flow_name, name=name, **options) for name in names]
    await asyncio.gather(*map(world.client.put_schedule, schedules))
    return names


@pytest.mark.slow
def test_stored_schedules_keep_their_guarantees_under_random_faults():
    options = {"shrink_s": 30.0 if SOAK else 0.0, "check_determinism": False}
    explore(random_schedules, seeds=runs(100, quick=6), **options)


def test_a_schedule_keeps_its_options_in_a_process_that_has_written_a_declared_one():
    @dataclass(slots=True)
    class Stored(schedule_rows.StoredSchedule):
        """No other test has written a row of this class."""

        note: str = ""

    common = ("tick", "tick", None, 10, "UTC", 0)
    schedule_rows.ScheduleRow(*common).packed()
    stored = Stored(*common, key="k", input_hash=b"hash", note="last")
    assert Stored.of(stored.packed()) == stored


@simulated
async def test_each_time_has_one_job_with_three_engines_until_the_schedule_is_deleted(world):
    clock, tick = await Clock.of(world), world.step("tick")
    for _ in range(3):
        await world.start(tick, retention="1s")
    await world.client.put_schedule(Schedule("tick", every="10s", key="k", tags=["a"]))
    await clock.until(35)
    (info,) = await world.client.schedules()
    assert (info.name, info.stored, info.active) == ("tick", True, True)
    assert (info.last_at, info.next_at) == (clock.zero + 30, clock.zero + 40)
    assert (info.key, info.tags) == ("k", ("a",))
    assert [await world.client.delete_schedule("tick") for _ in range(2)] == [True, False]
    assert rows_of(world) == {}
    await clock.until(55)
    assert clock.ran == [10, 20, 30]


@pytest.mark.parametrize(
    ("catchup", "ran"),
    [("latest", [10, 40, 50]), ("all", [10, 20, 30, 40, 50]), ("skip", [10, 50])],
)
@simulated
async def test_catchup_decides_about_the_times_without_an_engine(world, catchup, ran, logged):
    clock, tick = await Clock.of(world), world.step("tick")
    await world.client.put_schedule(Schedule(tick, every="10s", catchup=catchup))
    node = await world.start(tick)
    await clock.until(15)
    await world.stop(node)
    await world.start(world.step("other"))
    assert not (await world.client.schedules())[0].active
    await clock.until(41)
    await world.start(tick)
    await clock.until(55)
    assert clock.ran == ran
    assert (await world.client.schedules())[0].missed == 5 - len(ran)
    assert ("missed time(s), such as 'tick'" in "".join(logged)) == (catchup != "all")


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
async def test_a_time_is_missed_while_the_previous_job_runs(world, options, ran):
    clock = await Clock.of(world)
    await world.start(world.step("slow", seconds=23))
    await world.client.put_schedule(Schedule("slow", every=10, **options))
    await clock.until(65)
    assert clock.ran == ran


@pytest.mark.slow
@simulated
async def test_a_waiting_schedule_is_checked_rarely_and_continues_when_its_job_ends(world):
    clock = await Clock.of(world)
    await world.start(world.step("slow", seconds=300))
    await world.client.put_schedule(Schedule("slow", every=200))
    await world.until_ran("slow")
    started, stamps = world.sim.time(), set()
    while world.runs["slow"] < 2:
        stamps.update(row.stamp for row in rows_of(world, b"r").values())
        await asyncio.sleep(1)
    assert world.sim.time() - started < 302
    assert len(stamps) < 8
    assert clock.ran[1] - clock.ran[0] == 200


@pytest.mark.slow
@simulated
async def test_jobs_get_the_input_and_the_options_of_their_schedule(world):
    def nothing() -> str:
        return "ran"

    async def zone(time: datetime) -> str:
        return str(time.tzinfo)

    async def greet(customer: Customer) -> str:
        return f"{customer.number} {current_call().job_key}"

    late = flow(flows.sleep("1h"), name="late")
    clock = await Clock.of(world)
    declared = Schedule("greet", every=10, name="declared", input=Customer(1), key="1", tags="t")
    await world.start(nothing, zone, greet, late, schedules=declared)
    for schedule in (
        Schedule("nothing", every=10),
        Schedule(zone, every=10, tz="Asia/Tokyo"),
        Schedule(greet, every=10, input=Customer(2), key="2", tags="t"),
        Schedule("greet", every=10, name="plain", input={"number": 3}),
        Schedule("greet", every=10, name="invalid", input="three"),
        Schedule("late", every=10, timeout="2s"),
    ):
        await world.client.put_schedule(schedule)
    await clock.until(15)
    jobs = {each.name: world.client.job(each.last_job) for each in await world.client.schedules()}
    with pytest.raises(JobTimeout):
        await jobs.pop("late")
    with pytest.raises(FlowInputError):
        await jobs.pop("invalid")
    assert {name: await job for name, job in jobs.items()} == {
        "declared": "1 1",
        "greet": "2 2",
        "plain": "3 None",
        "nothing": "ran",
        "zone": "Asia/Tokyo",
    }
    assert sorted(job.key for job in await world.client.jobs(tag="t")) == ["1", "2"]


@simulated
async def test_an_equal_schedule_changes_nothing_and_other_times_apply_from_now_on(world):
    clock, put = await Clock.of(world), world.client.put_schedule
    await put(Schedule("tick", every=10, input="old", catchup="all"))
    before = rows_of(world)
    await clock.until(12)
    await put(Schedule("tick", every="10s", input="old", catchup="all"))
    assert rows_of(world) == before
    await put(Schedule("tick", every=10, input="new", catchup="all"))
    node = await world.start(world.step("tick"), world.step("tock"))
    await clock.until(15)
    assert world.ran == [("tick", "new")]
    await world.stop(node)
    await clock.until(32)
    await put(Schedule("tock", "5,40 * * * * *", name="tick", catchup="all"))
    await world.start(world.step("tick"), world.step("tock"))
    await clock.until(55)
    assert [(name, time.second) for name, time in world.ran[1:]] == [("tock", 40)]
    assert len(rows_of(world)) == 2


@simulated
async def test_a_declared_schedule_has_precedence_while_its_engine_runs(world):
    clock, tick = await Clock.of(world), world.step("tick")
    stored = Schedule("tick", every=10, input="stored", catchup="all")
    await world.client.put_schedule(stored)
    await world.start(tick, retention="1s")
    await clock.until(15)
    node = await world.start(schedules=Schedule(tick, every=10, input="declared"), retention="1s")
    for change in (world.client.put_schedule(stored), world.client.delete_schedule("tick")):
        with pytest.raises(ConfigError, match="declares the schedule 'tick'"):
            await change
    assert [each.stored for each in await world.client.schedules()] == [False]
    await clock.until(35)
    await world.stop(node)
    await clock.until(45)
    assert [given for _, given in world.ran] == ["stored", "declared", "declared", "stored"]
    assert [each.stored for each in await world.client.schedules()] == [True]
    assert await world.client.delete_schedule("tick")
    assert rows_of(world) == {}


@simulated
async def test_late_copies_of_failed_commits_bring_back_no_deleted_schedule(world):
    store, late = world.sim.store(), []
    commit = store.commit

    async def failing_at_first(writes):
        if len(late) < 2 and writes not in late:
            late.append(writes)
            raise StoreFailure("no response")
        return await commit(writes)

    store.commit = failing_at_first
    await world.client.put_schedule(Schedule("tick", every=10))
    store.commit = commit
    assert await world.client.delete_schedule("tick")
    for writes in late:
        await commit(writes)
    await world.start(world.step("tick"))
    assert await world.client.schedules() == []
    await asyncio.sleep(65)
    assert (world.ran, rows_of(world, b"cryx")) == ([], {})


@simulated
async def test_a_schedule_that_no_engine_declares_any_more_can_be_deleted(world):
    await world.stop(await world.start(schedules=Schedule(world.step("tick"), every=10)))
    assert await world.client.delete_schedule("tick")
    assert await world.client.schedules() == []


@pytest.mark.parametrize("early_s", [0.07, -0.07])
@simulated
async def test_a_submit_under_the_id_of_a_time_that_is_due_makes_one_job(world, early_s):
    clock, tick = await Clock.of(world), world.step("tick")
    store, commit = world.sim.store(), world.sim.store().commit

    async def slow_commit(writes):
        await asyncio.sleep(0.15)
        return await commit(writes)

    store.commit = slow_commit
    await world.start(tick)
    await world.client.put_schedule(Schedule(tick, every=10, input="scheduled"))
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


def test_a_stored_schedule_follows_daylight_saving():
    def times_from(start):
        now = time_of(start.timestamp())
        new = schedule_rows.StoredSchedule("s", "f", "30 2 * * *", None, "Europe/Berlin", 0)
        schedule = replacing(new, None, now)
        for _ in range(2):
            now = schedule.check_at
            planned = plan(schedule.times, "latest", decided=schedule.decided, now=now, since=0)
            schedule = after_plan(schedule, planned, now, None)
            yield schedule.last_job

    spring, autumn = datetime(2026, 3, 28, 12, tzinfo=UTC), datetime(2026, 10, 25, tzinfo=UTC)
    assert [*times_from(spring)] == ["s@2026-03-29T01:00:00Z", "s@2026-03-30T00:30:00Z"]
    assert [*times_from(autumn)] == ["s@2026-10-25T00:30:00Z", "s@2026-10-26T01:30:00Z"]


@pytest.mark.slow
@simulated
async def test_schedules_cost_nothing_until_they_are_due_for_a_flow_of_the_engine(world):
    class Counting:
        name, commit, close = "counted", world.sim.store().commit, world.sim.store().close
        reads = rows = 0

        async def read(self, ranges, counted=()):
            snapshot = await world.sim.store().read(ranges, counted)
            self.reads += 1
            self.rows += sum(map(len, snapshot.rows))
            return snapshot

    async def idle_cost():
        store = Counting()
        async with DurableEngine(store, [world.step("tick")]):
            await asyncio.sleep(2)
            store.reads = store.rows = 0
            await asyncio.sleep(5)
            return store.reads, store.rows

    reads, rows = await idle_cost()
    await put_many(world, 300, "tick", every="1000d")
    await put_many(world, 300, "lacking", every=1)
    reads_with, rows_with = await idle_cost()
    assert reads > 20
    assert reads_with <= reads + 1
    assert rows_with <= rows + reads


@pytest.mark.slow
@simulated
async def test_many_that_are_due_at_once_all_fire_in_batches_while_jobs_run(world, monkeypatch):
    monkeypatch.setattr(scheduler, "BATCH", 10)
    monkeypatch.setattr(scheduler, "_PAGE", 25)
    clock, store = await Clock.of(world), world.sim.store()
    names = await put_many(world, 120, "tick", every=20, catchup="skip")
    node = await world.start(world.step("tick"), world.step("urgent"))
    commit, fired = store.commit, []

    async def slow_commit(writes):
        if count := sum(write.key.startswith(schedule_rows.STORED) for write in writes):
            fired.append(count)
            await asyncio.sleep(0.9)  # in all, longer than a time may be late
        return await commit(writes)

    await clock.until(19)
    store.commit = slow_commit
    await clock.until(21)
    await world.client.execute("urgent")
    assert sum(fired) < len(names)
    await clock.until(39)
    assert (world.runs["tick"], max(fired)) == (len(names), 10)
    assert world.engines[node]._runner.report.missed == {"stored:tick": 0}


@simulated
async def test_schedules_that_an_engine_cannot_read_hold_up_no_others(world, monkeypatch):
    monkeypatch.setattr(scheduler, "_PAGE", 2)
    clock, table = await Clock.of(world), world.sim.store().table
    names = await put_many(world, 4, "tick", every=10)
    damaged, foreign = (schedule_rows.stored_key(name) for name in names[:2])
    elsewhere = replace(
        schedule_rows.schedule_in(table.rows[foreign]), cron="* * * * *", every=None, tz="Mars/Base"
    )
    interval = schedule_rows.stored_key(names[2])
    with_interval = replace(schedule_rows.schedule_in(table.rows[interval]), tz="Mars/Base")
    for key, value in (
        (damaged, b"\xc1"),
        (foreign, elsewhere.packed()),
        (interval, with_interval.packed()),
    ):
        table.rows[key] = table.rows[key]._replace(value=value)
    await world.start(world.step("tick"))
    await clock.until(35)
    assert clock.ran == [10, 20, 30]


@simulated
async def test_schedules_of_both_kinds_are_listed_in_pages(world, monkeypatch):
    monkeypatch.setattr(schedule_reports, "_PAGE", 3)
    tick, long = world.step("tick"), "é" * 100
    declared = [f"tick-000{at}d" for at in range(4)]
    await world.start(schedules=[Schedule(tick, every="1d", name=name) for name in declared])
    stored = await put_many(world, 9, "tick", every="1d")
    for name in (f"{long}a", f"{long}b", "\x00\ud800"):
        await world.client.put_schedule(Schedule("tick", every="1d", name=name))

    async def names(*arguments, **options):
        return [each.name for each in await world.client.schedules(*arguments, **options)]

    assert await names(prefix="tick") == sorted(declared + stored)
    assert await names(prefix=f"{long}b") == [f"{long}b"]
    assert await names(prefix="\x00") == ["\x00\ud800"]
    paged, page = [], await world.client.schedules(2)
    while page:
        paged += [each.name for each in page]
        page = await world.client.schedules(2, after=page[-1])
    assert paged == await names()
    assert len(paged) == 16


@simulated
async def test_invalid_input_gets_one_error_and_changes_nothing(world):
    def count(number: int) -> int:
        return number

    client = world.client
    await client.put_schedule(Schedule("count", every=10, input=1))
    before = dict(world.sim.store().table.rows)
    for error, text, attempt in [
        (ConfigError, "bad minute", lambda: client.put_schedule(Schedule("count", "61 * * * *"))),
        (ConfigError, "Mars", lambda: client.put_schedule(Schedule("count", every=1, tz="Mars"))),
        (ConfigError, r"Schedule\(flow", lambda: Schedule("", every=1)),
        (ConfigError, r"Schedule\(key", lambda: Schedule("count", every=1, key=17)),
        (ConfigError, "16 tags", lambda: Schedule("count", every=1, tags=map(str, range(17)))),
        (ConfigError, "a `Schedule`", lambda: client.put_schedule("count")),
        (ConfigError, r"delete_schedule\(name", lambda: client.delete_schedule(None)),
        (ConfigError, r"schedules\(most", lambda: client.schedules(0)),
        (FlowInputError, "number", lambda: client.put_schedule(Schedule(count, every=1))),
        (
            CodecError,
            "object",
            lambda: client.put_schedule(Schedule("count", every=1, input=object())),
        ),
        (
            CodecError,
            "16 MB",
            lambda: client.put_schedule(Schedule("count", every=1, input=bytes(17 << 20))),
        ),
    ]:
        with pytest.raises(error, match=text):
            await attempt()
    assert world.sim.store().table.rows == before
    with pytest.raises(ConfigError, match="which this engine does not have"):
        DurableEngine(":memory:", schedules=Schedule("count", every=1))


@pytest.mark.system
def test_a_blocking_client_stores_a_schedule_that_an_engine_fires(store_url):
    @flow
    def double(number: int) -> int:
        return 2 * number

    client = blocking.DurableEngine(store_url)
    client.put_schedule(Schedule("double", name="often", every="20ms", input=21, key="k"))
    with blocking.DurableEngine(store_url, [double]):
        while (last := client.schedules(1)[0].last_job) is None:
            pass
        assert client.delete_schedule("often")
        assert client.job(last).result() == 42
    assert client.schedules() == []
    client.shutdown()


@pytest.mark.slow
async def test_a_schedule_that_is_deleted_and_put_again_waits_for_its_last_job():
    @flow(durable=True)
    async def export() -> None:
        await flows.wait_for_event("go")

    schedule = Schedule(export, every="1h", name="export")
    async with testing.TestEngine([export]) as engine:
        for _ in range(3):
            await engine.put_schedule(schedule)
            await engine.advance("2h")
            assert await engine.delete_schedule("export")
            assert not await engine.delete_schedule("export")
            assert await engine.schedules() == []
            await engine.advance("1h")
        (job,) = await engine.jobs()
        await engine.put_schedule(schedule)
        await engine.send_event(job.id, "go")
        await engine.advance("2h")
        assert len(await engine.jobs()) == 2


async def test_a_submit_by_flow_finds_the_job_of_a_stored_schedule_with_its_input():
    @flow
    async def bill(customer: Customer) -> int:
        return customer.number

    async with testing.TestEngine([bill]) as engine:
        await engine.put_schedule(Schedule(bill, every="1h", name="bill", input=Customer(7)))
        await engine.advance("1h")
        (job,) = await engine.jobs()
        assert await engine.execute(bill, Customer(7), id=job.id) == 7
        with pytest.raises(KeyReused):
            await engine.submit(bill, Customer(8), id=job.id)
