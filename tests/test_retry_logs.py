"""Every retry of a flow, an engine or a coordinator can be seen in a log."""

from __future__ import annotations

import asyncio
import logging
import pickle

import pytest

from holon_actors import Engine, ErrorRecovery, flow, flows, using_clock
from holon_actors.distributed import Coordinator, Worker
from holon_actors.util.retry_log import LOGGER, RetryLog, cause_of
from tests.distributed.kit import run_cluster
from tests.integrations.test_session import Broker, ScriptedConsumer
from tests.support.flow_clock import FakeClock
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until

FIRST = "flow 'fetch' failed on attempt 1 of 4, retrying in 0.1 s: ConnectionError: no route"
SECOND = "flow 'fetch' failed on attempt 2 of 4, retrying in 0.2 s: ConnectionError: no route"


@pytest.fixture
def logged(caplog):
    caplog.set_level(logging.WARNING, logger=LOGGER)
    return lambda: [each.getMessage() for each in caplog.records if each.name == LOGGER]


def failing(times, *, is_async=False):
    """Return a flow that fails so many times, and then returns its input."""
    errors = [ConnectionError("no route")] * times

    def fetch(value):
        if errors:
            raise errors.pop()
        return value

    async def fetch_async(value):
        return fetch(value)

    return flow(fetch_async if is_async else fetch, name="fetch")


def test_a_sync_retry_logs_flow_attempt_cause_and_delay(logged):
    with using_clock(FakeClock()):
        assert flows.retry(failing(2), jitter=False)(7) == 7
    assert logged() == [FIRST, SECOND]


def test_an_async_retry_logs_the_same(logged):
    assert run_virtual(flows.retry(failing(2, is_async=True), jitter=False)(7)) == 7
    assert logged() == [FIRST, SECOND]


def test_an_engine_logs_the_same(logged):
    async def main():
        async with Engine(error_recovery=ErrorRecovery(jitter=False)) as engine:
            return await engine.execute(failing(2, is_async=True), 7)

    assert run_virtual(main()) == 7
    assert logged() == [FIRST, SECOND]


def test_the_last_failure_is_raised_and_not_logged_as_a_retry(logged):
    with using_clock(FakeClock()), pytest.raises(ConnectionError):
        flows.retry(failing(9), max_retries=1, delay=0)(7)
    assert logged() == [
        "flow 'fetch' failed on attempt 1 of 2, retrying at once: ConnectionError: no route"
    ]


def test_an_outage_logs_ten_lines_in_ten_seconds_and_counts_the_rest(logged):
    with using_clock(FakeClock()):
        flows.retry(failing(41), max_retries=50, delay=0.25, backoff="constant", jitter=False)(7)
    assert len(logged()) == 11
    assert logged()[-1].endswith("(30 earlier retries were not logged)")


def test_a_flow_that_always_fails_does_not_hide_the_retries_of_another(logged):
    log = RetryLog()
    for _ in range(100):
        log.write("noisy", 0.0, lambda: "noisy")
    log.write("rare", 0.0, lambda: "rare")
    assert logged() == ["noisy"] * 10 + ["rare"]


def test_a_cause_is_one_short_line_whatever_the_error_holds():
    class Unprintable(Exception):
        def __str__(self):
            raise RuntimeError

    assert cause_of(ValueError("a\nWARNING forged")) == r"ValueError: 'a\nWARNING forged'"
    assert len(cause_of(ValueError("x" * 10_000))) < 250
    assert cause_of(Unprintable()) == "Unprintable"


def test_a_flow_that_retries_can_be_sent_to_a_process():
    assert pickle.loads(pickle.dumps(flows.retry(abs)))(-7) == 7


@flow
async def doze(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


def test_a_job_that_lost_its_worker_has_the_retry_and_its_cause_in_its_log():
    async def scenario(sim, coordinator):
        jobs = [await coordinator.submit(doze, 5.0) for _ in range(2)]
        await asyncio.sleep(1)
        sim.crash("w1")
        await asyncio.gather(*jobs)
        details = [await coordinator.describe(job.id) for job in jobs]
        (retried,) = [each for each in details if each.info.retries]
        (line,) = [line for each in details for line in each.log]
        assert (line.level, line.logger, line.worker) == ("WARNING", LOGGER, "w1")
        assert line.text == (
            f"task 0 of flow 'doze' (job {retried.info.id!r}) failed on attempt 1 of 3,"
            " retrying at once: worker w1 was lost"
        )

    run_cluster(scenario, [doze], slots=1)


@pytest.mark.parametrize("layer", ["flow", "engine"])
def test_the_retries_on_a_worker_are_in_the_log_of_the_job(layer, logged):
    fetch, recovery = failing(1, is_async=True), ErrorRecovery(jitter=False)
    if layer == "flow":
        fetch, recovery = flow(flows.retry(fetch, jitter=False), name="fetch"), None

    async def main():
        address = f"inproc://retries-of-the-{layer}"
        engine = Engine(error_recovery=recovery)
        async with (
            Coordinator(bind=address) as coordinator,
            Worker(join=[address], flows=[fetch], engine=engine),
        ):
            job = await coordinator.submit(fetch, 7)
            assert await job == 7
            return [line.text for line in (await coordinator.describe(job.id)).log]

    assert run_virtual(main()) == logged() == [FIRST]


def test_the_engine_of_a_worker_retries_each_task_of_a_map_and_repeats_no_other():
    calls = []

    async def flaky(number):
        calls.append(number)
        if number % 10 == 3 and calls.count(number) == 1:
            raise ConnectionError
        return number

    async def main():
        address, engine = "inproc://retries-of-a-map", Engine(error_recovery=ErrorRecovery())
        async with (
            Coordinator(bind=address) as coordinator,
            Worker(join=[address], flows=[flaky], engine=engine),
        ):
            return [each async for each in coordinator.map("flaky", range(30))]

    assert run_virtual(main()) == list(range(30))
    assert sorted(calls) == sorted([*range(30), 3, 13, 23])


async def test_the_engine_of_a_consumer_retries_before_an_attempt_is_counted(logged):
    broker, engine = Broker(b"7"), Engine(error_recovery=ErrorRecovery(delay=0))
    async with ScriptedConsumer(broker, failing(2), engine=engine, max_attempts=1):
        await until(lambda: broker.settled)
    assert [(each.result, each.reason) for each in broker.settled] == [(b"7", None)]
    assert len(logged()) == 2
