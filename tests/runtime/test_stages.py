"""On an engine, each stage of a composition runs where its isolation says."""

from __future__ import annotations

import itertools
import logging
import os
import threading
import time
from pathlib import Path

import psutil
import pytest

from holon_actors import Engine, FlowTimeout, context, current_context, failure_path, flow, flows
from holon_actors.runtime import (
    UnpicklableInput,
    UnpicklableResult,
    WorkerCrashed,
    time_remaining,
)
from tests.runtime.patience import HOUR_S, LoopClock
from tests.runtime.sample_stages import meet, names_of, visit, visit_async, wait_for

system = pytest.mark.system
APART = ["thread", pytest.param("process", marks=system)]


async def places(composition, **options):
    async with Engine() as engine:
        return names_of(await engine.execute(composition, [], **options))


@pytest.mark.parametrize("isolation", APART)
async def test_a_stage_keeps_its_isolation_among_async_stages(isolation):
    assert await places(visit_async() | visit(isolation) | visit()) == ["loop", isolation, "loop"]


@pytest.mark.parametrize("isolation", APART)
async def test_an_async_stage_keeps_its_isolation(isolation):
    assert await places(visit_async() | visit_async(isolation)) == ["loop", isolation]


@pytest.mark.parametrize("isolation", ["inline", "loop", pytest.param("process", marks=system)])
async def test_a_stage_keeps_its_isolation_in_a_sync_composition(isolation):
    composition = visit() | visit(isolation) | visit()
    assert not composition.is_async
    expected = "process" if isolation == "process" else "loop"
    assert await places(composition) == ["thread", expected, "thread"]


async def test_the_other_stages_of_a_sync_part_stay_on_the_loop_of_an_async_composition():
    part = (visit() | visit("thread") | visit()).retry(1)
    assert await places(visit_async() | part) == ["loop", "loop", "thread", "loop"]


@system
async def test_adjacent_stages_share_a_hop_so_that_values_between_them_are_not_pickled():
    lock = flow(lambda _: threading.Lock(), isolation="process")
    is_locked = flow(lambda lock: lock.locked(), isolation="process")
    async with Engine() as engine:
        assert await engine.execute(visit_async() | lock | is_locked, []) is False


@system
async def test_a_composition_that_is_put_into_a_process_goes_there_whole():
    composition = visit() | visit("thread") | visit("loop")
    assert await places(composition, isolation="process") == ["process"] * 3
    assert await places(flow(composition, isolation="process")) == ["process"] * 3


async def test_a_flow_that_is_called_inside_a_function_is_no_stage():
    inner = visit("process")
    assert await places(flow(lambda seen: inner(seen))) == ["thread"]


@system
async def test_a_cache_stays_in_the_engine_while_its_flow_runs_in_a_process():
    token = flow(lambda _: (os.getpid(), os.urandom(8)), isolation="process").memoize()
    async with Engine() as engine:
        first = await engine.execute(token, 1)
        assert first[0] != os.getpid()
        psutil.Process(first[0]).kill()
        assert await engine.execute(token, 1) == first


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", APART)
@pytest.mark.parametrize("combinator", ["parallel", "split", "map"])
async def test_branches_run_concurrently_in_one_slot_and_keep_their_order(
    combinator, isolation, tmp_path
):
    def branch(offset):
        return flow(lambda n: meet(tmp_path, 3) or n + offset, name="meet", isolation=isolation)

    composition, value = {
        "parallel": (flows.parallel([branch(0), branch(1), branch(2)]), 0),
        "split": (flows.split(list, [branch(0)] * 3), [0, 1, 2]),
        "map": (flows.map(branch(0)), [0, 1, 2]),
    }[combinator]
    async with Engine(max_concurrency=1) as engine:
        assert await engine.execute(composition, value) == [0, 1, 2]


@pytest.mark.matrix
@system
@pytest.mark.parametrize(("concurrency", "processes"), [(None, 2), (3, 3)])
async def test_an_async_map_does_not_start_a_process_for_each_item(
    concurrency, processes, tmp_path, monkeypatch
):
    monkeypatch.setattr("holon_actors.runtime.isolation.staging.processes_at_once", lambda: 2)
    pid = flow(lambda _: meet(tmp_path, processes) or os.getpid(), isolation="process")
    async with Engine() as engine:
        pids = await engine.execute((visit_async() | pid).map(concurrency), [[]] * 20)
    assert len(set(pids)) == processes


@pytest.mark.parametrize("last", [flow(abs), visit_async()], ids=["sync", "async"])
async def test_of_several_failed_branches_the_first_by_position_counts(last):
    second_failed = threading.Event()

    @flow(isolation="thread")
    def first(_):
        second_failed.wait()
        raise KeyError("first")

    @flow(isolation="thread")
    def second(_):
        second_failed.set()
        raise KeyError("second")

    async with Engine() as engine:
        with pytest.raises(KeyError, match="first") as caught:
            await engine.execute(flows.parallel([first, second, last]), [])
    assert failure_path(caught.value) == "parallel[0]/first"


@pytest.mark.parametrize("isolation", APART)
async def test_a_stage_sees_the_context_and_the_deadline_of_its_call(isolation):
    @flow(isolation=isolation)
    def look(_):
        return current_context()["tenant"], time_remaining(time.monotonic())

    async with Engine() as engine:
        with context(tenant="north").active():
            tenant, left = await engine.execute(visit_async() | look, [], timeout=HOUR_S)
    assert tenant == "north"
    assert 0 < left <= HOUR_S


@pytest.mark.parametrize("isolation", APART)
async def test_a_trace_has_the_stages_of_every_hop(isolation):
    composition = visit_async() | visit(isolation) | visit(isolation).retry(1) | visit()
    async with Engine() as engine:
        execution = engine.submit(composition, [], trace=True)
        await execution
    paths = sorted(span.path for span in execution.trace)
    assert paths == sorted(node.id for node in composition.graph().nodes)


async def unchanged(value):
    return value


def stuck(note):
    Path(f"{note}.new").write_text(str(os.getpid()))
    Path(f"{note}.new").rename(note)
    wait_for(lambda: False)


@pytest.mark.matrix
@system
@pytest.mark.parametrize("first", [flow(str), flow(unchanged)], ids=["sync", "async"])
async def test_a_cancel_ends_the_process_of_a_stage(first, note, read_note):
    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(first | flow(stuck, isolation="process"), note)
        pid = int(await read_note())
        execution.cancel()
        assert await engine.execute(flow(abs), -1) == 1  # the slot is free again
        assert not psutil.pid_exists(pid)


@system
async def test_a_timeout_around_a_sync_stage_ends_its_process(note, read_note):
    clock = LoopClock()
    limited = flow(stuck, isolation="process").timeout(HOUR_S)
    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(limited, note)
        pid = int(await read_note())
        clock.skip(HOUR_S)
        with pytest.raises(FlowTimeout, match="stuck"):
            await execution
        await engine.execute(flow(abs), -1)
        assert not psutil.pid_exists(pid)


async def test_a_cancelled_stage_keeps_its_slot_until_its_thread_returns(until):
    entered, leave = threading.Event(), threading.Event()
    blocks = flow(lambda _: entered.set() or leave.wait(), isolation="thread")
    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(visit_async() | blocks, [])
        await until(entered.is_set)
        execution.cancel()
        later = engine.submit(visit_async(), [])
        await until(lambda: engine.stats().abandoned)
        assert not later.done()
        leave.set()
        await later


@pytest.mark.full
@system
async def test_a_stage_whose_process_dies_can_be_retried_within_its_composition(tmp_path):
    @flow(isolation="process")
    def dies_once(marker):
        if not Path(marker).exists():
            Path(marker).touch()
            os._exit(1)
        return "done"

    async with Engine() as engine:
        with pytest.raises(WorkerCrashed, match="dies_once"):
            await engine.execute(flow(str) | dies_once, tmp_path / "first")
        retried = dies_once.retry(1, delay=0)
        assert await engine.execute(retried, tmp_path / "alone") == "done"
        assert await engine.execute(flow(str) | retried, tmp_path / "stage") == "done"
        outcome = await engine.execute(dies_once.result(), tmp_path / "result")
        assert isinstance(outcome.error, WorkerCrashed)


@system
async def test_a_value_that_cannot_cross_a_hop_is_an_error_that_names_flow_and_stage():
    def lock(_):
        return threading.Lock()

    there = flow(flow(lock) | flow(repr, name="show", isolation="process"), name="search")
    back = flow(flow(lock, isolation="process") | repr, name="search")
    async with Engine() as engine:
        with pytest.raises(UnpicklableInput, match=r"search\[1\]/show"):
            await engine.execute(there, 0)
        with pytest.raises(UnpicklableResult, match=r"search\[0\]/lock"):
            await engine.execute(back, 0)


async def test_a_stage_that_blocks_the_event_loop_gets_one_warning(caplog):
    clock = LoopClock()

    def parse(value):
        clock.skip(0.2)
        return value

    async with Engine() as engine:
        for _ in range(3):
            await engine.execute(visit_async() | parse, [])
        await engine.execute(visit_async() | flow(parse, name="apart", isolation="thread"), [])
    warnings = [r.getMessage() for r in caplog.records if r.levelno == logging.WARNING]
    (warning,) = [text for text in warnings if "'parse'" in text or "'apart'" in text]
    assert 'isolation="thread"' in warning
    assert "stage 'parse'" in warning


@pytest.mark.parametrize("isolation", APART)
async def test_a_generator_in_the_middle_of_a_pipe_runs_where_its_isolation_says(isolation):
    @flow(isolation=isolation)
    def items(seen):
        yield from visit()(seen)

    assert await places(visit_async() | items | list) == ["loop", isolation]


async def test_a_generator_that_shares_its_thread_with_its_reader_stays_lazy():
    endless = flow(lambda _: (n for n in itertools.count()), isolation="thread")
    async with Engine() as engine:
        assert await engine.execute(endless | next, None) == 0
        first = flow(next, isolation="thread")
        assert await engine.execute(visit_async() | endless | first, []) == 0


async def test_a_generator_with_thread_isolation_is_read_in_a_thread():
    @flow(isolation="thread")
    def items(seen):
        yield names_of(visit()(seen))

    async with Engine() as engine:
        stream = engine.stream(visit_async() | items, [])
        assert [item async for item in stream] == [["loop", "thread"]]
