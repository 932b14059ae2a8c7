"""`wait_for_any`, the events of cancelled code, and a missing `await`."""

import asyncio
import gc
import inspect
from contextlib import suppress
from datetime import date
from random import Random

import pytest

from holon_actors import flow, flows
from holon_actors.durable import ConfigError, DurableEngine
from holon_actors.testing import TestEngine, crash_test


@flow(pure=True)
async def same(value):
    return value


@flow
async def effect(value):
    return value


def run(engine, job, events):
    """Return the result and the unread values of a job that has all its events from the start."""
    engine.submit(job, id="job")
    for event in [*events, ("open", None)]:
        engine.send_event("job", *event)
    return engine.job("job").result(), [each.value for each in engine.describe("job").unread_events]


def collecting(wait):
    @flow(durable=True)
    async def job():
        await flows.wait_for_event("open")
        found = []
        with suppress(flows.FlowTimeout):
            while True:
                found.append(await wait(None))
        return found

    return job


@pytest.mark.parametrize("count", [1, 2, 20])
def test_events_of_several_names_come_in_the_order_of_the_store(count):
    names, rng = [f"e{at}" for at in range(count)], Random(count)
    events = [(rng.choice(names), at) for at in range(50)]
    job = collecting(flows.wait_for_any(dict.fromkeys(names, int), timeout="1d"))
    with TestEngine([job]) as engine:
        assert run(engine, job, [("other", -1), *events]) == (events, [-1])


@pytest.mark.slow
def test_each_name_has_its_type_whenever_the_engine_crashes():
    job = collecting(flows.wait_for_any({"day": date, "count": int}, timeout="1d"))

    def scenario(engine):
        found, _ = run(engine, job, [("count", "x"), ("day", "2030-01-02"), ("count", 2)])
        assert found == [("day", date(2030, 1, 2)), ("count", 2)]
        assert engine.describe("job").steps[1].name == "count|day"

    def has_rejected_one(engine):
        return len(engine.describe("job").invalid_events) == 1

    assert crash_test(scenario, has_rejected_one, faults=["crash"], flows=[job])


@pytest.mark.parametrize("events", [{}, ["a"], {"": int}, {1: int}, {"a": "3d"}])
def test_invalid_names_and_types_are_rejected(events):
    with pytest.raises(ConfigError, match="wait_for_any"):
        flows.wait_for_any(events)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("stage", [same, effect])
@pytest.mark.parametrize("names", ["ab", "aab", "abcdefghijklmnopq"])
def test_a_race_loses_and_repeats_no_event(stage, names):
    job = collecting(flows.race([flows.wait_for_event(n) | stage for n in names]).timeout("1d"))

    def scenario(engine):
        found, unread = run(engine, job, zip("abab", range(4), strict=True))
        assert sorted(found + unread) == [0, 1, 2, 3]
        assert bool(unread) == (stage is effect)

    with TestEngine([job]) as engine:
        scenario(engine)
    if names == "ab":
        assert crash_test(scenario, lambda engine: True, faults=["crash"], flows=[job])


async def take_and_sleep():
    await flows.wait_for_event("a")
    await flows.sleep("9d")


async def take_two():
    await asyncio.gather(flows.wait_for_event("a"), flows.wait_for_event("b"))


async def listen():
    while True:
        await flows.wait_for_event("a")


@pytest.mark.parametrize(
    ("work", "unread"),
    [
        (take_and_sleep, [1]),
        (take_two, [1]),
        (flow(take_two, durable=True).timeout("1h").result(), [1]),
        (flows.wait_for_event("a") | flows.wait_for_event("b"), [1]),
        (listen, []),
    ],
)
def test_the_event_of_cancelled_code_is_listed_once(work, unread):
    @flow(durable=True)
    async def job():
        await flows.wait_for_event("open")
        task = asyncio.create_task(work())
        await flows.sleep("1d")
        task.cancel()
        await flows.sleep("1d")

    with TestEngine([job]) as engine:
        assert run(engine, job, [("a", 1)]) == (None, unread)


def test_a_missing_await_is_logged_once_with_its_line(caplog):
    @flow(durable=True)
    async def job():
        line = inspect.currentframe().f_lineno
        flows.sleep(1)
        flows.wait_for_any({"a": int})
        effect(1)
        flows.step(abs, 1)
        flows.record("name", dict)
        later, step = flows.sleep(1), effect(2)
        with pytest.raises(TypeError, match="await"):
            bool(later)
        await flows.sleep("1d")
        await asyncio.gather(later, step)
        asyncio.create_task(flows.sleep(1)).cancel()
        return line

    with TestEngine([job]) as engine:
        line = engine.submit(job).result()
    for at, message in zip(range(1, 6), caplog.messages, strict=True):
        assert f"{__file__}:{line + at} was never awaited" in message


async def test_a_running_engine_names_what_lacks_its_await_once(caplog):
    @flow(durable=True)
    async def job():
        for number in range(100):
            effect(number)
        await effect(0)

    async with DurableEngine(":memory:", [job]) as engine:
        await engine.execute(job, id="job-1")
    assert caplog.messages == ["job 'job-1': 'effect' was never awaited: add `await`"]


@pytest.mark.slow
def test_steps_that_are_awaited_after_a_restart_cause_no_warning(caplog, recwarn):
    @flow(durable=True)
    async def job():
        steps = [effect(number) for number in range(3)]
        await flows.sleep("1d")
        await asyncio.gather(*steps)

    crash_test(scenario=lambda engine: engine.submit(job), invariant=lambda _: True, flows=[job])
    gc.collect()
    assert "never awaited" not in caplog.text
    assert not recwarn.list


def test_a_durable_function_composes_waits_without_a_warning(caplog):
    @flow(durable=True)
    async def job():
        for compose in (
            lambda wait: flows.when(same, wait, wait),
            lambda wait: flows.when(same, wait),
            lambda wait: flows.parallel([wait]),
            lambda wait: flows.fallback(wait, wait),
            lambda wait: flow(flow(wait, retries=1, timeout=9), name="x", on_error=wait),
            lambda wait: flow(wait | wait, durable=True),
            lambda wait: flows.shield(wait).retry(1).maybe(),
            lambda wait: flows.tap(wait) | flows.repeat(wait, 2),
            lambda wait: wait.map(),
        ):
            made = compose(flows.sleep(1))
            assert repr(made)
            assert await made([1])
        await flows.step(flows.sleep(1), 1)

    with TestEngine([job]) as engine:
        engine.submit(job).result()
    assert not caplog.messages
