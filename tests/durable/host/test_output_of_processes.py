"""The output and the progress of steps in worker processes."""

import asyncio
import contextvars
import ctypes
import os
import signal
import sys
import threading
from datetime import date

import pytest
from pydantic import SecretStr

from holon_actors import current_call, flow, flows
from holon_actors.durable import CodecError, DurableEngine, ValueTooLarge
from holon_actors.persistence.codec import output_values
from holon_actors.persistence.rows import output_rows
from tests.durable.host.test_output import HeldStore, progress_of, values_of

pytestmark = pytest.mark.system


def in_process(function):
    return flow(function, isolation="process")


async def test_values_arrive_while_the_step_holds_the_gil_and_when_it_is_killed(store_url):
    def hold():
        attempt = current_call().attempt
        flows.emit(os.getpid())
        for at in range(20_001):
            flows.set_progress([attempt, at])
        if attempt == 1:
            ctypes.PyDLL(None).pause()
        flows.emit("last")
        flows.set_progress("last")
        os.kill(os.getpid(), signal.SIGKILL)

    job = flow(flows.retry(in_process(hold), 1, delay=0), name="job")
    async with DurableEngine(store_url, [job]) as engine:
        handle = await engine.submit(job)
        first = await anext(handle.stream())
        while await progress_of(engine, handle) != [1, 20_000]:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        os.kill(first.value, signal.SIGKILL)
        second, last = [each async for each in handle.stream(first.id)]
        assert (second.step, second.attempt, last.value) == (first.step, 2, "last")
        assert await progress_of(engine, handle) == "last"


async def test_a_process_checks_values_and_keeps_those_of_its_requests_apart():
    def plain():
        flows.emit({"token": "a"})
        flows.set_progress(0.5)
        return "holon_actors.durable" in sys.modules

    def check():
        errors = []
        for function in (flows.emit, flows.set_progress):
            function([date(2027, 1, 1), b"x" * 60_000])
            for value in ("x" * 70_000, SecretStr("hush"), {"text": "\ud800"}):
                try:
                    function(value)
                except Exception as error:  # noqa: BLE001
                    errors.append(type(error).__name__)
        thread = threading.Thread(target=contextvars.copy_context().run, args=(flows.emit, "t"))
        thread.start()
        thread.join()
        return errors

    def keep_context():
        sys.kept_context = contextvars.copy_context()

    def use_context():
        sys.kept_context.run(flows.emit, "of the earlier job")
        sys.kept_context.run(flows.set_progress, "of the earlier job")

    @flow
    async def calls_stage():
        return await flow(in_process(plain) | flow(asyncio.sleep))()

    jobs = [in_process(each) for each in (plain, check, keep_context, use_context)]
    async with DurableEngine(":memory:", [*jobs, calls_stage], max_concurrency=1) as engine:
        handles = [await engine.submit(each) for each in jobs]
        assert await handles[0] is False, "plain values need no slow import"
        errors = [ValueTooLarge.__name__, CodecError.__name__, CodecError.__name__]
        assert await handles[1] == 2 * errors
        await handles[3]
        large = [date(2027, 1, 1), b"x" * 60_000]
        outputs = [await values_of(each) for each in handles]
        assert outputs == [[{"token": "a"}], [large, "t"], [], []]
        assert [await progress_of(engine, each) for each in handles] == [0.5, large, None, None]
        assert await values_of(await engine.submit(calls_stage)) == [{"token": "a"}]


async def test_a_process_waits_for_a_store_that_is_behind_and_stops_at_the_limit(monkeypatch):
    monkeypatch.setattr(output_rows, "BACKLOG_BYTES", 100_000)
    monkeypatch.setattr(output_values, "OUTPUT_VALUES_MAX", 3_000)

    def flood():
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        flows.emit(os.getpid())
        signal.sigwait([signal.SIGUSR1])
        while True:
            flows.emit("x" * 1_000)

    store, job = HeldStore(), in_process(flood)
    async with DurableEngine(store, [job]) as engine:
        handle = await engine.submit(job)
        pid = (await anext(handle.stream())).value
        store.is_open.clear()
        os.kill(pid, signal.SIGUSR1)
        journal = engine._runner.runs[handle.id].journal
        while journal.is_idle or not journal.output.is_behind:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.3)  # in which a process that does not wait would reach the limit
        assert not journal.output.is_full
        store.is_open.set()
        with pytest.raises(ValueTooLarge, match="has reached its limit"):
            await handle
        assert 3_000 <= len(await values_of(handle)) < 4_000


@pytest.mark.parametrize("isolation", ["thread", "process"])
async def test_a_reader_drops_just_the_values_that_a_retry_within_a_step_repeats(isolation):
    def report():
        failures = {"one": 2, "two": 0, "three": 1}

        def section(word):
            flows.emit(word)
            failures[word] -= 1
            if failures[word] >= 0:
                raise ConnectionError

        flows.emit("title")
        for word in failures:
            flows.retry(section, delay=0)(word)
        if current_call().attempt == 1:
            raise ConnectionError

    job = flow(flows.retry(flow(report, isolation=isolation), 1, delay=0), name="job")
    shown, attempts = {}, {}
    async with DurableEngine(":memory:", [job]) as engine:
        async for output in (await engine.submit(job)).stream():
            if output.attempt > attempts.get(output.step, 0):
                shown[output.step], attempts[output.step] = [], output.attempt
            shown[output.step].append(output.value)
    assert [*shown.values()] == [["title", "one", "two", "three"]]
