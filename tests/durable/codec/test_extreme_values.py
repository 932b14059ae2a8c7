"""A call with an extreme value is accepted, or rejected without leaving anything behind."""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import sys
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta

import pytest
from holon_transports import CodecError

from holon_actors import ConfigError, Engine, flow, flows
from holon_actors.cli.output.job_views import time_text
from holon_actors.durable import DurableEngine, Entity, Schedule
from holon_actors.jobs import JobNotFound
from holon_actors.persistence.rows import Head, keys
from tests.durable.kit import all_rows, durable, simulated

TIMES = [
    *(2**63, 2**64, 10**20, 10**400, 10**5000, -(2**64), 1e18, sys.float_info.max, 5e-324),
    *(math.inf, math.nan, timedelta.max, timedelta.min, "999999999999999999 weeks"),
    *(datetime.max.replace(tzinfo=UTC), datetime.min.replace(tzinfo=UTC)),
]
EXTREMES = [*TIMES, "", "x" * 100_000, "\ud800\x00", b"x", [10**20], object()]
OPTIONS = ("id", "timeout", "priority", "delay", "key", "tags", "if_queued")
REJECTIONS = (ConfigError, CodecError, JobNotFound)


@flow
async def echo(value=None):
    return 1


@dataclass
class Nothing:
    pass


async def stored(world):
    return [key for key in await all_rows(world) if not key.startswith(keys.LEASES)]


async def throw_extremes(world, engine, call):
    """Check each rejected call, and then that the engine's only slot is free."""
    for at, value in enumerate(EXTREMES):
        rows, tasks = await stored(world), len(asyncio.all_tasks())
        try:
            await call(value)
        except REJECTIONS:
            assert await stored(world) == rows, at
            assert len(asyncio.all_tasks()) <= tasks + 2, at  # those of a poll
        else:
            await asyncio.sleep(1)
    await check_usable(engine)


async def check_usable(engine):
    assert await asyncio.wait_for(engine.execute(echo, "after"), 30) == 1
    for info in await engine.jobs():
        details = await engine.describe(info.id)
        json.dumps([asdict(info), *map(asdict, details.steps)], allow_nan=False, default=str)
        assert all(time_text(step.due_at or 0) for step in details.steps)


async def started(world, *registered, **options):
    return world.engines[await world.start(echo, *registered, max_concurrency=1, **options)]


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("option", OPTIONS)
@simulated
async def test_each_option_of_a_submit(world, option):
    engine = await started(world)
    await throw_extremes(world, engine, lambda x: engine.submit(echo, **{option: x}))
    await throw_extremes(world, engine, lambda x: engine.submit_many(echo, [1], **{option: x}))


@simulated
async def test_the_longest_delay_and_timeout_together(world):
    engine = await started(world)
    longest = sys.float_info.max
    for options in ({}, {"key": "k"}, {"key": "j", "if_queued": "replace"}) * 2:
        await engine.submit(echo, delay=longest, timeout=longest, **options)
    await check_usable(engine)


@simulated
async def test_a_job_whose_row_cannot_be_made_keeps_no_slot_and_no_id(world, monkeypatch):
    engine = await started(world)
    await asyncio.sleep(1)
    with monkeypatch.context() as patch:
        patch.setattr(Head, "packed", lambda head: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await engine.submit(echo, id="a")
    assert await asyncio.wait_for(engine.execute(echo, id="a"), 30) == 1


@pytest.mark.slow
@simulated
async def test_each_argument_of_an_event_and_a_fork(world):
    @durable
    async def job():
        await echo()
        await flows.wait_for_event("never")

    engine = await started(world, job)
    await world.until(await engine.submit(job, id="a"), "waiting")
    await asyncio.sleep(30)
    for call in (
        lambda x: engine.send_event(x, "e"),
        lambda x: engine.send_event("a", x),
        lambda x: engine.send_event("a", "e", x),
        lambda x: engine.send_event("a", "e", key=x),
        lambda x: engine.fork("a", before=x),
        lambda x: engine.fork("a", before="echo", new_id=x),
    ):
        await throw_extremes(world, engine, call)


@pytest.mark.parametrize("option", ["every", "cron", "tz", "name", "timeout", "key", "tags"])
@simulated
async def test_each_option_of_a_schedule(world, option):
    engine = await started(world)
    times = {} if option == "cron" else {"every": 0.7}

    async def put(value):
        schedule = Schedule(echo, **{**times, option: value})
        await engine.put_schedule(schedule)
        await asyncio.sleep(2)
        await engine.delete_schedule(schedule.name)

    await throw_extremes(world, engine, put)


IN_A_JOB = {
    **{name: lambda x, name=name: flows.submit(echo, **{name: x}) for name in OPTIONS},
    "sleep": lambda x: flows.sleep(x)(),
    "event": lambda x: flows.wait_for_event("e", timeout=x)(),
    "step timeout": lambda x: flows.timeout(echo, x)(1),
    "child timeout": lambda x: flows.timeout(flows.child(echo), x)(1),
}


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("name", IN_A_JOB)
@simulated
async def test_each_option_inside_a_job(world, name):
    @durable
    async def job(at: int):
        try:
            await IN_A_JOB[name](EXTREMES[at])
        except (*REJECTIONS, TimeoutError):
            return

    engine = await started(world, job)
    jobs = await engine.submit_many(job, range(len(EXTREMES)))
    await asyncio.sleep(30)
    for each in jobs:
        info = (await engine.describe(each.id)).info
        assert info.status in ("done", "waiting"), info.error
    await check_usable(engine)


@simulated
async def test_each_time_of_a_reminder(world):
    class Alarm(Entity[Nothing]):
        async def receive(self, message, sender):
            if message == "ring":
                return self.cancel_reminder("r")
            try:
                self.remind("r", "ring", **{message[0]: EXTREMES[message[1]]})
            except ConfigError:
                return "rejected"
            return "accepted"

    engine = await started(world, entities=[Alarm])
    for option, at in itertools.product(("after", "at", "every"), range(len(TIMES))):
        reply = await engine.ref(Alarm, f"{option}{at}").ask([option, at], timeout=30)
        assert reply in ("accepted", "rejected")
    await check_usable(engine)


@pytest.mark.parametrize("option", ["timeout", "priority", "isolation"])
async def test_each_option_of_a_plain_engine(option):
    async with Engine(max_concurrency=1) as engine:
        for value in EXTREMES:
            try:
                execution = engine.submit(echo, 1, **{option: value})
            except ConfigError:
                continue
            await asyncio.gather(execution, return_exceptions=True)
        assert await engine.execute(echo, 1, timeout=30) == 1


@simulated
async def test_a_huge_flow_name_or_cron_expression_is_rejected(world):
    with pytest.raises(ConfigError, match="1,024 characters"):
        await world.client.submit("f" * 1_025)
    with pytest.raises(ConfigError, match="1,024 characters"):
        await world.client.submit_many(echo.with_meta(name="f" * 1_025), [1])
    with pytest.raises(ConfigError, match="1,024 characters"):
        Schedule(echo, "1," * 600 + "1 * * * *")
    assert await all_rows(world) == []


@pytest.mark.parametrize("place", ["message", "cause", "note"])
async def test_a_huge_error_is_logged_without_its_middle(caplog, place):
    text = {place: "x" * 1_000_000 + "end"}

    @flow
    async def failing():
        error = ValueError(text.get("message", "short"))
        error.add_note(text.get("note", "short"))
        raise error from KeyError(text.get("cause", "short"))

    async with DurableEngine(":memory:", [failing]) as engine:
        with pytest.raises(ValueError, match=r"short|xxx"):
            await engine.execute(failing)
    assert len(caplog.text) < 150_000
    parts = "ValueError: ", "KeyError: ", "in failing", "xend"
    assert [part for part in parts if part not in caplog.text] == []


def test_a_setting_whose_only_unit_is_an_uppercase_m_is_refused():
    for retention in ("617m", "PT617M", "1H30M", "3MIN"):
        DurableEngine(":memory:", retention=retention)
    with pytest.raises(ConfigError, match=r"retention.*minutes or months"):
        DurableEngine(":memory:", retention="617M")
