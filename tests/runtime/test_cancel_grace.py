"""`cancel_grace`: a call in a worker process may finish without its caller."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import psutil
import pytest

from holon_actors import (
    ConfigError,
    Coordinator,
    DurableEngine,
    Engine,
    FlowTimeout,
    Worker,
    flow,
)
from holon_actors.durable import JobCancelled
from holon_actors.durable.host import job_run, job_runner
from holon_actors.flows import composition_codec
from holon_actors.runtime.processes.cancel_grace import shortest_grace_s
from holon_actors.util.flow_warnings import warn_once
from tests.runtime.gated_model import Gate, predict, predict_all, predict_async
from tests.runtime.patience import HOUR_S, LoopClock
from tests.support.waiting import until


def isolated(function=predict, **options):
    return flow(function, isolation="process", max_concurrency=1, **options)


@pytest.fixture
def gate(tmp_path):
    return Gate(tmp_path)


async def abandon(call, gate):
    """Cancel a call that runs, and wait until its engine has passed that on to the stages."""
    await gate.wait_begun()
    call.cancel()
    for _ in range(50):
        await asyncio.sleep(0)


@pytest.mark.parametrize("given", [90, "90s", timedelta(seconds=90)])
def test_the_option_is_kept_as_seconds(given):
    assert flow(abs, cancel_grace=given).meta.cancel_grace == 90.0


@pytest.mark.parametrize("given", [-1, "soon", True, float("nan"), float("inf"), [1]])
def test_anything_but_a_duration_is_rejected(given):
    with pytest.raises(ConfigError, match="cancel_grace"):
        flow(abs, cancel_grace=given)


def test_stages_that_share_a_process_have_the_shortest_of_their_times():
    short, long, none = flow(abs, cancel_grace=1), flow(abs, cancel_grace=9), flow(abs)
    assert shortest_grace_s(long | short, None) == 1
    assert shortest_grace_s(long | none, None) is None
    assert shortest_grace_s(flow(long | none, cancel_grace=5), None) == 5
    assert shortest_grace_s(flow(long, retries=1, on_error=str), None) == 9


def test_a_composition_that_is_sent_to_a_worker_keeps_the_option():
    served = isolated()
    sent = composition_codec.composition_of(flow(served.retry(), cancel_grace=5))
    assert composition_codec.build(sent.tree, lambda *_: served).meta.cancel_grace == 5


ARRANGEMENTS = {
    "alone": lambda: isolated(cancel_grace=HOUR_S),
    "a stage": lambda: flow(str) | isolated(cancel_grace=HOUR_S),
    "in a batch": lambda: isolated(predict_all, cancel_grace=HOUR_S).batch(8, 0),
    "with attempts": lambda: isolated(cancel_grace=HOUR_S, timeout=HOUR_S, retries=1),
    "of a composition": lambda: flow(flow(str) | isolated(), cancel_grace=HOUR_S),
}


@pytest.mark.system
@pytest.mark.matrix("alone", "in a batch", "of a composition")
@pytest.mark.parametrize("arrangement", ARRANGEMENTS)
async def test_a_cancelled_call_finishes_and_the_process_keeps_its_model(arrangement, tmp_path):
    served = ARRANGEMENTS[arrangement]()
    running, waiting = Gate(tmp_path, "running"), Gate(tmp_path, "waiting")
    async with Engine() as engine:
        pid = await engine.execute(served, "")
        await abandon(engine.submit(served, running.path), running)
        dropped = engine.submit(served, waiting.path, timeout=0.05)
        await asyncio.wait([dropped])
        assert dropped.exception()

        running.open()
        assert await engine.execute(served, "") == pid
    assert running.has_ended()
    assert not waiting.has_begun()


@pytest.mark.system
async def test_the_grace_ends_a_call_that_hangs_but_not_a_later_one(tmp_path):
    clock = LoopClock()
    served = isolated(cancel_grace=HOUR_S)
    first, second = Gate(tmp_path, "first"), Gate(tmp_path, "second")
    async with Engine() as engine:
        pid = await engine.execute(served, "")
        await abandon(engine.submit(served, first.path), first)
        first.open()
        later = engine.submit(served, second.path)
        await second.wait_begun()
        clock.skip(HOUR_S)
        second.open()
        assert await later == pid

        hanging = Gate(tmp_path, "hanging")
        await abandon(engine.submit(served, hanging.path), hanging)
        clock.skip(HOUR_S)
        assert await engine.execute(served, "") != pid


@pytest.mark.system
async def test_the_flows_own_timeout_reaches_the_caller_while_the_call_goes_on(gate):
    clock = LoopClock()
    served = isolated(cancel_grace=2 * HOUR_S, timeout=HOUR_S)
    async with Engine() as engine:
        pid = await engine.execute(served, "")
        call = engine.submit(served, gate.path)
        await gate.wait_begun()
        clock.skip(HOUR_S)
        with pytest.raises(FlowTimeout):
            await call
        gate.open()
        assert await engine.execute(served, "") == pid


@pytest.mark.system
async def test_no_further_stage_starts_in_the_process(tmp_path):
    first, second = Gate(tmp_path, "first"), Gate(tmp_path, "second")
    second.open()
    stages = flow(predict) | (lambda _: second.path) | predict
    served = isolated(stages, cancel_grace=HOUR_S)
    async with Engine() as engine:
        await abandon(engine.submit(served, first.path), first)
        (pid,) = engine.stats().worker_pids
        first.open()
        await until(lambda: not engine.stats().abandoned)
        assert not second.has_begun()
        assert await engine.execute(served, "") == pid


@pytest.mark.system
async def test_a_worker_keeps_its_model_and_starts_no_further_task_of_a_cancelled_job(tmp_path):
    served = isolated(cancel_grace=HOUR_S)
    gates = [Gate(tmp_path, str(number)) for number in range(40)]
    for passed in gates[:20] + gates[21:]:
        passed.open()
    engine = Engine(max_concurrency=1)
    worker = Worker(flows=[served], bind="tcp://127.0.0.1:0", engine=engine, heartbeat=30)
    async with worker, Coordinator([worker.endpoint], heartbeat=30) as cluster:
        pid = await cluster.execute(served, "")
        paths = [gate.path for gate in gates]
        job = asyncio.ensure_future(cluster.execute(served, paths, each=True))
        await abandon(job, gates[20])
        await until(lambda: engine.stats().abandoned)
        gates[20].open()
        assert await cluster.execute(served, "") == pid
    assert not any(later.has_begun() for later in gates[21:])


@pytest.mark.system
@pytest.mark.parametrize("arrangement", ["alone", "a stage"])
async def test_a_shutdown_waits_for_no_grace(arrangement, gate):
    served = ARRANGEMENTS[arrangement]()
    async with asyncio.timeout(50), Engine(kill_grace=HOUR_S) as engine:
        pid = await engine.execute(served, "")
        await abandon(engine.submit(served, gate.path), gate)
    assert not psutil.pid_exists(pid)
    assert not gate.has_ended()


step = isolated(predict_async, cancel_grace=HOUR_S)


@pytest.mark.system
async def test_a_cancelled_job_ends_only_after_its_step(gate, tmp_path):
    async with DurableEngine(f"sqlite:///{tmp_path}/jobs.db", flows=[step]) as jobs:
        pid = await (await jobs.submit(step, ""))
        job = await jobs.submit(step, gate.path)
        await gate.wait_begun()
        await job.cancel()
        await until(lambda: jobs._runner.engine.stats().abandoned)
        assert job.status != "cancelled"
        gate.open()
        with pytest.raises(JobCancelled):
            await job
        assert gate.has_ended()
        assert await (await jobs.submit(step, "")) == pid


@pytest.mark.system
async def test_a_durable_engine_that_stops_waits_for_no_grace(gate, tmp_path, monkeypatch):
    url = f"sqlite:///{tmp_path}/jobs.db"
    monkeypatch.setattr(job_run, "_EXIT_S", HOUR_S)
    monkeypatch.setattr(job_runner, "_LAST_WRITES_S", HOUR_S)
    async with asyncio.timeout(50), DurableEngine(url, flows=[step]) as jobs:
        await jobs.submit(step, gate.path)
        await gate.wait_begun()
        await jobs.shutdown(timeout=0)
    assert not gate.has_ended()


@pytest.mark.system
@pytest.mark.parametrize(("grace", "warnings"), [(None, 1), (0, 0)])
async def test_without_the_option_a_lost_model_is_logged_once(grace, warnings, tmp_path, caplog):
    warn_once.cache_clear()
    served = isolated(cancel_grace=grace)
    async with Engine() as engine:
        for name in ("first", "second"):
            gate = Gate(tmp_path, name)
            await abandon(engine.submit(served, gate.path), gate)
    assert sum("cancel_grace=" in message for message in caplog.messages) == warnings
