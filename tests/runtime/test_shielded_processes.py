"""`shield` around a flow with process isolation."""

from __future__ import annotations

import asyncio
import os
import threading

import pytest

from holon_actors import Engine, FlowTimeout, flow, flows
from holon_actors.runtime.isolation.staging import processes_at_once
from tests.runtime.gated_model import Gate, predict
from tests.runtime.patience import HOUR_S, LoopClock
from tests.support.waiting import until

pytestmark = pytest.mark.system

save = flow(predict, isolation="process")


@pytest.mark.matrix("alone", "in a tap")
@pytest.mark.parametrize(
    "shielded",
    [flows.shield(save), flows.shield(save) | str, flows.tap(flows.shield(save))],
    ids=["alone", "a stage", "in a tap"],
)
async def test_a_cancellation_does_not_end_the_process(shielded, tmp_path):
    gate = Gate(tmp_path)
    async with Engine() as engine:
        call = engine.submit(shielded, gate.path)
        await gate.wait_begun()
        call.cancel()
        await engine.execute(flow(abs), 1)  # The cancellation has reached the stage after this.
        gate.open()
        await until(gate.has_ended)


async def test_a_timeout_within_the_shield_ends_the_process(tmp_path):
    clock = LoopClock()
    gate = Gate(tmp_path)
    async with Engine() as engine:
        call = engine.submit(flows.shield(save.timeout(HOUR_S)), gate.path)
        await gate.wait_begun()
        clock.skip(HOUR_S)
        with pytest.raises(FlowTimeout):
            await call
        await until(lambda: not engine.stats().worker_pids)


@pytest.mark.matrix
@pytest.mark.parametrize("limit", [1, None])
async def test_a_cancelled_map_starts_no_further_shielded_items(limit, tmp_path):
    at_once = limit or processes_at_once()
    gates = [Gate(tmp_path, str(number)) for number in range(at_once + 3)]
    each_saved = flows.map(flows.shield(flow(save, max_concurrency=limit)))
    async with Engine() as engine:
        call = engine.submit(each_saved, [gate.path for gate in gates])
        await until(lambda: sum(gate.has_begun() for gate in gates) == at_once)
        call.cancel()
        await asyncio.sleep(0)
        for gate in gates:
            gate.open()
        await until(lambda: not engine.stats().abandoned)
    assert sum(gate.has_begun() for gate in gates) == at_once
    assert sum(gate.has_ended() for gate in gates) == at_once


@pytest.mark.matrix("alone")
@pytest.mark.parametrize("after", [None, int], ids=["alone", "a stage"])
async def test_a_retry_around_a_shield_frees_the_process_during_its_backoff(after):
    parse = flow(lambda text: int(text), isolation="process", max_concurrency=1)
    retried = flows.retry(flows.shield(parse), 1, delay=HOUR_S, jitter=False, max_delay=HOUR_S)
    if after is not None:
        retried |= after
    async with Engine() as engine:
        failing = engine.submit(retried, "no number")
        assert await engine.execute(retried, "1") == 1
        failing.cancel()


async def test_a_shield_still_shares_the_process_of_the_stage_before_it():
    make_lock = flow(lambda _: threading.Lock(), isolation="process")
    async with Engine() as engine:
        assert await engine.execute(make_lock | flows.shield(flow(bool, isolation="process")))


async def test_the_limit_of_a_shielded_flow_gives_it_processes_of_its_own():
    process_id = flow(lambda: os.getpid(), isolation="process")
    limited = flow(flows.shield(process_id), max_concurrency=1)
    async with Engine() as engine:
        shared_process = await engine.execute(process_id)
        (own_process,) = set(await asyncio.gather(*(engine.execute(limited) for _ in range(3))))
    assert own_process != shared_process
