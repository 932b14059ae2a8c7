"""After a cancellation or a timeout nothing new starts, and cleanup finishes."""

import asyncio
import os
import threading
from contextlib import suppress

import pytest

from holon_actors import Engine, FlowTimeout, flow, flows, needs, resource
from holon_actors.flows.clock import using_clock
from holon_actors.runtime import ExecutionTimeout
from tests.support.flow_clock import FakeClock
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until


async def cancelled_after(seconds, work):
    task = asyncio.ensure_future(work)
    await asyncio.sleep(seconds)
    task.cancel()
    await asyncio.wait([task])
    return task


@pytest.mark.parametrize("where", ["whole", "stage"])
@pytest.mark.parametrize("kind", ["pipe", "retry", "fallback", "map"])
async def test_an_abandoned_thread_starts_nothing_more(kind, where):
    calls, go = [], threading.Event()

    def work(value):
        calls.append(value)
        go.wait(30)
        if kind in ("retry", "fallback"):
            raise OSError
        return value

    made = {
        "pipe": flow(work) | work,
        "retry": flows.retry(work, 3, delay=0),
        "fallback": flows.fallback(work, work),
        "map": flows.map(work),
    }[kind]
    if where == "stage":
        made = flows.sleep(0) | flow(made, isolation="thread")
    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(made, [1, 2])
        await until(lambda: calls)
        execution.cancel()
        for _ in range(5):
            await asyncio.sleep(0)  # the cancellation reaches the stage
        go.set()
        await engine.execute(flow(abs), 1)  # which needs the slot
    assert len(calls) == 1


@resource(scope="call")
def broken_transaction():
    try:
        yield None
    except BaseException:  # noqa: BLE001
        raise OSError("no rollback") from None


@flow
def append_and_wait(path: str, *, _=needs(broken_transaction)):
    with open(path, "a") as file:  # noqa: PTH123
        file.write("x")
    threading.Event().wait(30)


@pytest.mark.system
async def test_a_terminated_worker_process_does_not_retry(tmp_path):
    path = tmp_path / "starts"
    async with Engine(isolation="process", max_concurrency=1) as engine:
        execution = engine.submit(append_and_wait.retry(3, delay=0), str(path))
        await until(lambda: path.exists() and path.read_text())
        execution.cancel()
        await engine.execute(flow(os.fspath), "")
    assert path.read_text() == "x"


def test_no_stage_follows_one_that_has_swallowed_a_timeout():
    calls = []

    async def stubborn(value):
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(9)

    with pytest.raises(flows.FlowTimeout):
        run_virtual((flow(stubborn) | calls.append).timeout(1)(1))
    assert calls == []


def test_cleanup_and_shielded_work_may_call_compositions_and_retry():
    calls = []

    @flow
    async def flaky(name):
        await asyncio.sleep(2)
        calls.append(name)
        if calls.count(name) == 1:
            raise OSError

    undo = flaky.retry(1, delay=0) | flows.identity

    async def work(_):
        try:
            await asyncio.shield(undo("shielded"))
        finally:
            await undo("cleanup")

    with pytest.raises(flows.FlowTimeout):
        run_virtual(flows.timeout(work, 1)(1))
    assert sorted(calls) == ["cleanup", "cleanup", "shielded", "shielded"]


def test_a_failed_task_group_does_not_count_as_a_cancellation():
    attempts = []

    async def fail():
        await asyncio.sleep(1)
        raise OSError

    async def work(_):
        attempts.append(1)
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    with pytest.raises(ExceptionGroup):
        run_virtual(flows.retry(work, 2)(1))
    assert len(attempts) == 3


def test_a_timeout_after_a_failed_branch_is_a_timeout():
    failing = flows.parallel([flows.sleep(1) | (lambda x: 1 / 0), flows.sleep(9)])
    with pytest.raises(flows.FlowTimeout):
        run_virtual(failing.fallback(flows.sleep(9)).timeout(5)(1))


@pytest.mark.parametrize(
    ("cleanup_s", "own_limit_s", "end_s"), [(3, 99, 3), (99, 99, 6), (9, 2, 2)]
)
def test_a_cancellation_waits_for_cleanup_within_a_bound(cleanup_s, own_limit_s, end_s):
    @resource(scope="call")
    async def connection():
        yield None
        with suppress(TimeoutError):
            async with asyncio.timeout(own_limit_s):
                await asyncio.sleep(cleanup_s)

    @flow
    async def query(key, *, db=needs(connection)):
        return key

    async def main():
        task = await cancelled_after(1, query(1))
        return task.cancelled(), asyncio.get_running_loop().time()

    assert run_virtual(main()) == (True, end_s)


@pytest.mark.parametrize(
    "share",
    [flows.memoize, lambda f: flows.debounce(f, 1), lambda f: flows.batch(flows.map(f), 2, 1)],
)
def test_a_shared_run_keeps_its_resource_when_its_first_caller_leaves(share):
    @resource(scope="call")
    def connection():
        state = ["open"]
        try:
            yield state
        finally:
            state[0] = "closed"

    @flow
    async def read(key, *, db=needs(connection)):
        await asyncio.sleep(5)
        return db[0]

    shared = share(read)

    @flow
    async def ask(key):
        return await shared(key)

    async def main():
        async with Engine(max_concurrency=4, resources=[connection]) as engine:
            first, second = engine.submit(ask, 1), engine.submit(ask, 1)
            await cancelled_after(2, first)
            return await second

    assert run_virtual(main()) == "open"


async def swallows(value):
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(10)
    return value


async def survives_a_group(value):
    async def fail():
        raise OSError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
    return value


async def survives_a_group_in_a_stream(value):
    async def items():
        yield await survives_a_group(value)

    return [item async for item in items()]


async def survives_a_timeout(value):
    with suppress(TimeoutError):
        async with asyncio.timeout(0.1):
            await asyncio.sleep(10)
    return value


async def fails(_):
    raise OSError


HARMLESS = [
    survives_a_group,
    survives_a_group_in_a_stream,
    survives_a_timeout,
    flows.parallel([fails, fails]).fallback(flows.identity),
]


@pytest.mark.parametrize("first", [flows.identity, *HARMLESS])
@pytest.mark.parametrize(
    "then",
    [
        lambda record: flow(swallows) | record,
        lambda record: flow(swallows).timeout(60) | record,
        lambda record: flows.when(swallows, record),
        lambda record: flows.tap(swallows) | flows.parallel([record, record]),
    ],
    ids=["pipe", "timeout", "when", "parallel"],
)
def test_nothing_starts_after_a_function_has_swallowed_the_cancellation_of_a_direct_call(
    first, then
):
    calls = []
    made = flow(first) | then(lambda value: calls.append(value))
    assert run_virtual(cancelled_after(1, made(1))).cancelled()
    assert not calls


@pytest.mark.parametrize("first", HARMLESS)
def test_a_cancellation_that_a_function_has_caused_itself_stops_nothing(first):
    assert run_virtual((flow(first) | first | flows.constant("done"))(1)) == "done"


def test_a_direct_call_that_has_swallowed_a_cancellation_returns_and_stops_no_later_one():
    async def calls():
        made = flows.sleep(0) | swallows
        return await made(1), await made(2)

    assert run_virtual(cancelled_after(1, calls())).result() == (1, 2)


def blocking(calls, *, fails=False):
    """Return a sync stage that keeps a loop on virtual time busy for two seconds."""

    def block(value):
        calls.append(value)
        asyncio.get_running_loop()._jumping.now_s += 2
        if fails:
            raise OSError
        return value

    return block


BLOCKING = {
    "pipe": lambda calls: flow(blocking(calls)) | blocking(calls),
    "retry": lambda calls: flows.retry(blocking(calls, fails=True), 3, delay=0),
    "fallback": lambda calls: flows.fallback(blocking(calls, fails=True), blocking(calls)),
    "map": lambda calls: flows.map(blocking(calls)),
    "branch": lambda calls: flows.parallel([flows.sleep(0) | blocking(calls) | blocking(calls)]),
    "race": lambda calls: flows.race([flows.sleep(0) | blocking(calls) | blocking(calls)]),
}


@pytest.mark.parametrize("kind", BLOCKING)
@pytest.mark.parametrize("limit", ["combinator", "engine", "inline"])
def test_nothing_starts_after_a_sync_stage_has_blocked_the_loop_past_a_timeout(kind, limit):
    calls = []
    made = BLOCKING[kind](calls)
    isolation = "inline" if limit == "inline" and not made.is_async else None
    made = made if isolation else flows.sleep(0) | made

    async def main():
        if limit == "combinator":
            with pytest.raises(FlowTimeout):
                await made.timeout(1)([1, 2])
            return
        async with Engine() as engine:
            with pytest.raises(ExecutionTimeout):
                await engine.execute(made, [1, 2], timeout=1, isolation=isolation)

    run_virtual(main())
    assert len(calls) == 1


@pytest.mark.parametrize("on_engine", [False, True])
def test_a_shielded_task_continues_although_it_blocks_the_loop_past_a_timeout(on_engine):
    calls, tasks = [], []

    async def start(value):
        tasks.append(asyncio.ensure_future((flows.sleep(0.1) | blocking(calls) | calls.append)(1)))
        await asyncio.shield(tasks[0])

    async def main():
        made = flow(start) | flows.sleep(1)
        async with Engine() as engine:
            with pytest.raises(TimeoutError):
                await (engine.execute(made, 1, timeout=1) if on_engine else made.timeout(1)(1))
            await tasks[0]

    run_virtual(main())
    assert calls == [1, 1]


def test_a_generator_is_not_retried_after_its_timeout():
    clock, calls = FakeClock(), []

    def rows(value):
        calls.append(value)
        clock.sleep(2)
        raise OSError
        yield

    with using_clock(clock), pytest.raises(FlowTimeout):
        list(flows.retry(rows, 3, delay=0).timeout(1)(1))
    assert calls == [1]


@pytest.mark.parametrize(
    "shared", [flows.memoize, lambda f: flows.debounce(f, 0.1), lambda f: flows.batch(f, 1, 0.1)]
)
def test_no_stage_of_a_shared_run_follows_one_that_has_swallowed_its_cancellation(shared):
    calls = []

    async def stubborn(value):
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(9)

    with pytest.raises(flows.FlowTimeout):
        run_virtual(shared(flow(stubborn) | calls.append).timeout(1)(1))
    assert calls == []
