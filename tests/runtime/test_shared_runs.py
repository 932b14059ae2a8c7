"""Runs that callers share, on an engine: whose input, deadline, context and identity they have."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from contextvars import ContextVar
from dataclasses import dataclass

import pytest

from holon_actors import (
    Engine,
    ExecutionTimeout,
    FlowInputError,
    FlowOutputError,
    Unauthenticated,
    as_caller,
    context,
    current_call,
    current_context,
    flow,
    flows,
)
from holon_actors.runtime import FlowExited, time_remaining
from tests.actors.kit import virtual

REQUEST = ContextVar("request", default=None)


@flow
async def lengths(texts: list[str]) -> list[int]:
    return [len(text) for text in texts]


def test_a_batch_has_the_item_types_of_its_function():
    batched = lengths.batch(8, 0.01)
    assert batched.input_schema()["type"] == "string"
    assert batched.output_schema() == {"type": "integer"}


@virtual
@pytest.mark.parametrize("before", [None, flows.identity], ids=["first", "later"])
async def test_an_invalid_item_fails_alone_whichever_stage_the_batch_is(before):
    batched = lengths.batch(8, 0.01)
    composition = batched if before is None else before | batched

    async def call(value):
        return await engine.execute(composition, value)

    async with Engine() as engine:
        found = await asyncio.gather(call("a"), call(None), call("abc"), return_exceptions=True)
    assert found[0::2] == [1, 3]
    assert isinstance(found[1], FlowInputError)


@virtual
async def test_a_batch_can_be_larger_than_the_engine_has_slots():
    async def sizes(items):
        return [len(items)] * len(items)

    batched = flows.batch(sizes, 32, 60.0)
    async with Engine(max_concurrency=1) as engine:
        assert await asyncio.gather(*(engine.submit(batched, n) for n in range(64))) == [32] * 64


@virtual
async def test_a_batch_keeps_filling_while_its_flow_is_at_its_limit():
    seen = []

    @flow(max_concurrency=1)
    async def model(items):
        seen.append(items)
        await asyncio.sleep(10.5)
        return items

    batched = model.batch(6, 0.1)
    async with Engine() as engine:
        calls = []
        for number in range(10):
            calls.append(engine.submit(batched, number))
            await asyncio.sleep(1)
        calls.pop(8).cancel()
        assert await asyncio.gather(*calls) == [0, 1, 2, 3, 4, 5, 6, 7, 9]
    assert seen == [[0], [1, 2, 3, 4, 5, 6], [7, 9]]


@virtual
@pytest.mark.parametrize(
    "wrapped",
    [
        lambda model: flow(model, timeout="5s"),
        lambda model: flow(model, retries=1),
        lambda model: model.fallback(list),
        lambda model: flow(list) | model,
        flows.shield,
    ],
    ids=["timeout", "retries", "fallback", "pipe", "shield"],
)
async def test_a_batch_keeps_filling_while_a_stage_of_its_flow_is_at_its_limit(wrapped):
    sizes = []

    @flow(max_concurrency=1)
    async def model(items):
        sizes.append(len(items))
        await asyncio.sleep(1)
        return items

    batched = wrapped(model).batch(32, 0.01)
    async with Engine() as engine:
        calls = []
        for number in range(100):
            calls.append(engine.submit(batched, number))
            await asyncio.sleep(0.1)
        assert await asyncio.gather(*calls) == list(range(100))
    assert len(sizes) <= 13


@virtual
async def test_a_batch_is_not_held_back_while_only_another_flow_has_the_permit():
    @flow(max_concurrency=1)
    async def model(items):
        await asyncio.sleep(len(items))
        return items

    batched = model.timeout(1).fallback(list).batch(32, 0.01)
    async with Engine() as engine:
        nightly = engine.submit(model, [0] * 100)
        calls = []
        for number in range(20):
            await asyncio.sleep(0.1)
            calls.append(engine.submit(batched, number, timeout=1.05))
        assert await asyncio.gather(*calls) == list(range(20))
        await nightly


@virtual
async def test_a_batch_in_its_backoff_holds_back_no_other_one():
    @flow(max_concurrency=1)
    async def model(items):
        if items == ["bad"]:
            raise ConnectionError
        return items

    batched = model.retry(1, delay=100).batch(32, 0.01)
    async with Engine() as engine:
        failing = engine.submit(batched, "bad")
        await asyncio.sleep(1)
        assert await engine.execute(batched, "good", timeout=1) == "good"
        failing.cancel()


@virtual
@pytest.mark.parametrize("options", [{}, {"timeout": 5}], ids=["own limit", "inner limit"])
async def test_a_limited_flow_can_call_its_own_batch(options):
    @flow(max_concurrency=1, **options)
    async def depths(items):
        return [1 + await depth(item - 1) if item else 0 for item in items]

    depth = depths.batch(4, 0.1)
    async with Engine() as engine:
        assert await engine.execute(depth, 3, timeout=10) == 3


@virtual
async def test_batches_go_on_after_all_their_callers_have_timed_out():
    @flow(max_concurrency=1)
    async def model(items):
        return await asyncio.sleep(1, items)

    batched = model.batch(4, 0.1)
    async with Engine() as engine:
        hurried = [engine.submit(batched, n, timeout=0.5) for n in range(30)]
        await asyncio.gather(*hurried, return_exceptions=True)
        assert await engine.execute(batched, 7, timeout=1.2) == 7


@virtual
@pytest.mark.parametrize(
    "share",
    [lambda f: f.batch(2, 1.0), lambda f: f.debounce(1.0), flows.memoize],
    ids=["batch", "debounce", "memoize"],
)
async def test_an_exit_in_a_shared_run_fails_its_callers_and_not_the_program(share):
    async def leave(_):
        await asyncio.sleep(1)
        sys.exit(3)

    shared = share(flow(leave))
    async with Engine() as engine:
        calls = [engine.submit(shared, 0) for _ in range(2)]
        found = await asyncio.gather(*calls, return_exceptions=True)
    assert [(type(error), error.code) for error in found] == [(FlowExited, 3)] * 2


@virtual
async def test_a_batch_lasts_until_the_latest_deadline_of_its_callers():
    async def slow(items):
        left = time_remaining(asyncio.get_running_loop().time())
        await asyncio.sleep(5)
        return [left] * len(items)

    batched = flows.batch(slow, 2, 60.0)
    async with Engine() as engine:
        hurried, patient = (engine.submit(batched, 0, timeout=limit) for limit in (1, 10))
        with pytest.raises(ExecutionTimeout):
            await hurried
        assert await patient == pytest.approx(10)


@virtual
async def test_a_memoized_run_outlasts_the_deadline_of_its_first_caller():
    @flow
    async def slow(_):
        return await engine.execute(flow(asyncio.sleep), (5, "done"))

    cached = slow.memoize()
    async with Engine(max_concurrency=1) as engine:
        hurried, patient = (engine.submit(cached, 0, timeout=limit) for limit in (1, 10))
        with pytest.raises(ExecutionTimeout):
            await hurried
        assert await patient == "done"


@virtual
async def test_the_callers_of_two_engines_share_no_batch():
    async def sizes(items):
        return [len(items)] * len(items)

    batched = flows.batch(sizes, 8, 1.0)
    async with Engine() as one, Engine() as other:
        calls = [engine.submit(batched, 0) for engine in (one, other, other)]
        assert await asyncio.gather(*calls) == [1, 2, 2]


def what_it_sees(items):
    try:
        caller = current_call().caller
    except Unauthenticated:
        caller = None
    return [(caller, dict(current_context()), REQUEST.get())] * len(items)


@pytest.mark.parametrize(
    "isolation", ["auto", "thread", pytest.param("process", marks=pytest.mark.system)]
)
async def test_a_batch_sees_only_what_all_its_callers_agree_on(isolation):
    batched = flow(what_it_sees, isolation=isolation).batch(2, 3600.0)

    def submit(caller, user):
        REQUEST.set(user)
        with as_caller(caller), context(region="north", user=user).active():
            return engine.submit(batched, 0)

    async with Engine() as engine:
        different = await asyncio.gather(submit("ada", 1), submit("bob", 2))
        same = await asyncio.gather(submit("ada", 1), submit("ada", 1))
    assert different == [(None, {"region": "north"}, None)] * 2
    assert same == [("ada", {"region": "north", "user": 1}, 1)] * 2


async def whoami_async(_):
    return current_call().caller


def whoami(_):
    return current_call().caller


@pytest.mark.parametrize(
    "shared",
    [
        flows.memoize(whoami),
        flows.memoize(whoami_async),
        flows.memoize(whoami, key=lambda _: "one key"),
        flows.debounce(whoami, 0.001),
    ],
    ids=["sync cache", "async cache", "cache with a key", "debounce"],
)
async def test_authenticated_callers_do_not_get_each_others_results(shared):
    async with Engine() as engine:
        executions = []
        for caller in ("ada", "bob", "ada"):
            with as_caller(caller):
                executions.append(engine.submit(shared, 0))
        assert await asyncio.gather(*executions) == ["ada", "bob", "ada"]
        with pytest.raises(Unauthenticated):
            await engine.execute(shared, 0)


@dataclass(frozen=True, slots=True)
class Frozen(Exception):
    code: int


class Picky(Exception):
    def __init__(self, *, status):
        super().__init__(f"status {status}")
        self.status = status


@pytest.mark.parametrize(
    "raised",
    [
        FileNotFoundError(2, "no such file", "weights.onnx"),
        ImportError("no module", name="torch"),
        ExceptionGroup("several", [KeyError("a")]),
        Frozen(7),
        Picky(status=503),
    ],
    ids=lambda error: type(error).__name__,
)
async def test_each_caller_of_a_failed_batch_gets_the_error_with_its_own_path(raised):
    def embed(_):
        raise raised

    batched = flows.batch(embed, 2, 3600.0)
    callers = flow(flow(int) | batched, name="one"), flow(flow(int) | batched, name="other")
    found = await asyncio.gather(*(caller(0) for caller in callers), return_exceptions=True)
    for caller, error in zip(("one", "other"), found, strict=True):
        assert error.__notes__ == [f"flow path: {caller}[1]/batch/embed"]
        assert (type(error), str(error)) == (type(raised), str(raised))
        for name in ("filename", "name", "exceptions", "code", "status"):
            assert getattr(error, name, None) == getattr(raised, name, None)


@virtual
@pytest.mark.parametrize("results", [[1], [1, 2, 3], None])
async def test_the_wrong_number_of_results_fails_every_caller_of_the_batch(results):
    batched = flow(lambda _: results, name="embed", isolation="inline").batch(2, 60.0)
    async with Engine() as engine:
        executions = [engine.submit(batched, n) for n in range(2)]
        for error in await asyncio.gather(*executions, return_exceptions=True):
            assert isinstance(error, FlowOutputError)
            assert "embed" in str(error)


@pytest.mark.system
async def test_a_batch_is_collected_in_the_engine_and_runs_in_a_process():
    sizes = flow(lambda items: [(os.getpid(), len(items))] * len(items), isolation="process")
    batched = sizes.batch(8, 3600.0)
    async with Engine() as engine:
        ((pid, size),) = set(await asyncio.gather(*(engine.submit(batched, n) for n in range(8))))
    assert (pid != os.getpid(), size) == (True, 8)


@virtual
async def test_an_input_that_timed_out_is_left_out_of_its_batch_while_all_slots_are_taken():
    seen = []

    async def record(items):
        seen.append(items)
        return items

    batched = flows.batch(record, 10, 5.0)
    async with Engine(max_concurrency=1) as engine:
        kept, left = engine.submit(batched, 1), engine.submit(batched.timeout(2.0), 2)
        await asyncio.sleep(1)
        await engine.execute(flow(asyncio.sleep), [10])
        await asyncio.gather(kept, left, return_exceptions=True)
    assert seen == [[1]]


@virtual
@pytest.mark.parametrize(
    "paced",
    [lambda f: flows.throttle(f, 1), lambda f: flows.rate_limit(f, "1/s")],
    ids=["throttle", "rate_limit"],
)
async def test_paced_calls_keep_their_distance_after_they_have_waited_for_a_limit(paced):
    starts = []

    @flow(max_concurrency=1)
    async def work(seconds):
        starts.append(asyncio.get_running_loop().time())
        await asyncio.sleep(seconds)

    limited = paced(work)
    async with Engine() as engine:
        await asyncio.gather(*(engine.submit(limited, seconds) for seconds in (10, 0, 0, 0)))
    assert [start - starts[0] for start in starts] == pytest.approx([0, 10, 11, 12])


async def test_a_sync_memoize_does_not_share_the_cancellation_of_its_first_caller():
    loop, started, joined = asyncio.get_running_loop(), asyncio.Event(), threading.Event()

    @flow
    async def child(value):
        if not started.is_set():
            started.set()
            await loop.create_future()
        return value

    def parent(value):
        return engine.submit_threadsafe(child, value).result()

    def key(value):
        if started.is_set():
            joined.set()
        return value

    cached = flows.memoize(parent, key=key)
    async with Engine() as engine:
        first = engine.submit(cached, 1)
        await started.wait()
        second = engine.submit(cached, 1)
        await asyncio.to_thread(joined.wait)
        first.cancel()
        assert await second == 1


async def test_a_full_batch_that_waits_leaves_out_cancelled_callers() -> None:
    ran: list[list[int]] = []
    go_on = asyncio.Event()

    @flow(max_concurrency=1)
    async def send(items: list[int]) -> list[int]:
        ran.append(items)
        await go_on.wait()
        return items

    async def settled() -> None:
        for _ in range(100):
            await asyncio.sleep(0)

    batched = flows.batch(send, 2, "1h")

    async with Engine() as engine:
        callers = [engine.submit(batched, item) for item in range(4)]
        await settled()
        callers.pop(2).cancel()
        await settled()
        go_on.set()
        assert await asyncio.gather(*callers) == [0, 1, 3]
    assert ran == [[0, 1], [3]]
