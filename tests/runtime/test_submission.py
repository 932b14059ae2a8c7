"""Flows that begin in the caller, without a turn of the scheduler."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import ContextVar
from typing import Any

import pytest

from holon_actors.flows import Flow, flow
from holon_actors.runtime import (
    Engine,
    EngineOverloaded,
    ErrorRecovery,
    Execution,
    ExecutionTimeout,
    ExecutorCrashed,
    FlowExited,
    RateLimit,
    ResourceLimits,
)
from holon_actors.runtime.nesting import current_execution
from holon_actors.runtime.submission import submitter_of
from tests.runtime.patience import HOUR_S, LoopClock
from tests.runtime.sample_flows import echo

Until = Callable[[Callable[[], object]], Awaitable[None]]

SETTING: ContextVar[str] = ContextVar("setting", default="")


@flow(isolation="inline")
def inline(value: int) -> int:
    return value + 1


@flow
async def on_loop(value: int) -> int:
    return value + 1


@pytest.fixture(autouse=True)
def _long_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a flow that took longer than a slice, the next one would not start at once."""
    monkeypatch.setattr("holon_actors.runtime.submission.SLICE_S", 60.0)


@pytest.fixture
async def clock() -> LoopClock:
    return LoopClock()


@pytest.fixture
async def engine(clock: LoopClock) -> AsyncIterator[Engine]:
    async with Engine(max_concurrency=1) as engine:
        await engine.execute(on_loop, 0)  # there is an executor from now on
        yield engine
    assert engine.stats().leases == ()


class Gate:
    """An async flow that waits until it is let go."""

    def __init__(self) -> None:
        self.let_go = asyncio.Event()
        self.seen: list[str] = []

    async def wait(self, value: int) -> int:
        token = SETTING.set("inside")
        self.seen.append("begun")
        try:
            await self.let_go.wait()
        except asyncio.CancelledError:
            self.seen.append("cancelled")
            await asyncio.sleep(0)  # a clean-up that a second cancellation would break off
            self.seen.append("cleaned up")
            raise
        self.seen.append(SETTING.get())
        SETTING.reset(token)
        return value


@pytest.mark.parametrize("quick", [inline, on_loop])
async def test_a_flow_that_does_not_wait_has_ended_at_once(
    engine: Engine, quick: Flow[int, int]
) -> None:
    before = engine.stats()
    execution = submitter_of(engine).submit_now(quick, 1, timeout=30.0)
    assert execution.done()
    assert await execution == 2
    assert execution.status == "succeeded"
    after = engine.stats()
    assert (after.submitted, after.succeeded) == (before.submitted + 1, before.succeeded + 1)
    assert (after.queued, after.running, after.leases) == (0, 0, ())


async def test_a_flow_that_waits_holds_its_slot_under_an_executor(engine: Engine) -> None:
    gate = Gate()
    execution = submitter_of(engine).submit_now(flow(gate.wait), 7, timeout=30.0)
    assert gate.seen == ["begun"]
    (grant,) = engine.stats().leases
    assert "executor" in grant.executor
    assert engine.stats().running == 1
    behind = submitter_of(engine).submit_now(on_loop, 1)
    assert not behind.done()
    assert engine.stats().queued == 1
    gate.let_go.set()
    assert [await execution, await behind] == [7, 2]
    assert gate.seen == ["begun", "inside"]


async def test_each_step_has_the_context_of_its_own_submission(
    engine: Engine, until: Until
) -> None:
    gate = Gate()
    SETTING.set("outside")
    execution = submitter_of(engine).submit_now(flow(gate.wait), 7)
    assert SETTING.get() == "outside"
    gate.let_go.set()
    await execution
    await until(lambda: engine._engine_state.executor_pool.idle_count)

    @flow
    async def leaky(_: None) -> tuple[str, Execution[Any] | None]:
        seen = SETTING.get()
        SETTING.set("leaked")
        return seen, current_execution.get()

    for _ in range(3):
        seen = submitter_of(engine).submit_now(leaky, None)
        assert await seen == ("outside", seen)
    assert current_execution.get() is None


async def test_a_parent_that_began_at_once_frees_its_slot_for_its_children(engine: Engine) -> None:
    @flow
    async def tree(depth: int) -> int:
        if not depth:
            return 1
        return sum([await engine.execute(tree, depth - 1) for _ in range(2)])

    assert await submitter_of(engine).submit_now(tree, 3, timeout=30.0) == 8


async def test_what_an_inline_flow_submits_runs_after_it(engine: Engine) -> None:
    submitted: list[Execution[int]] = []

    @flow(isolation="inline")
    def submit(value: int) -> None:
        submitted.append(submitter_of(engine).submit_now(inline, value))
        assert not submitted[0].done()

    await submitter_of(engine).submit_now(submit, 1)
    assert await submitted[0] == 2


async def test_timeouts_and_the_tasks_of_groups_work_in_the_first_step(engine: Engine) -> None:
    @flow
    async def limited(_: None) -> str:
        try:
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        except TimeoutError:
            async with asyncio.TaskGroup() as group:
                task = group.create_task(asyncio.sleep(0, "grouped"))
            return task.result()
        return "no timeout"

    assert await submitter_of(engine).submit_now(limited, None) == "grouped"


@pytest.mark.parametrize("steps", [0, 1, 5])
async def test_a_cancelled_flow_cleans_up_and_frees_its_slot(engine: Engine, steps: int) -> None:
    gate = Gate()
    execution = submitter_of(engine).submit_now(flow(gate.wait), 7)
    for _ in range(steps):
        await asyncio.sleep(0)
    assert execution.cancel()
    with pytest.raises(asyncio.CancelledError):
        await execution
    assert await engine.execute(on_loop, 1) == 2  # there is one slot
    assert gate.seen == ["begun", "cancelled", "cleaned up"]


async def test_a_flow_that_cancels_itself_in_its_first_step_is_stopped(engine: Engine) -> None:
    seen: list[str] = []

    @flow
    async def give_up(_: None) -> None:
        execution = current_execution.get()
        assert execution is not None
        execution.cancel()
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("stopped")

    assert submitter_of(engine).submit_now(give_up, None).cancelled()
    assert await engine.execute(on_loop, 1) == 2
    assert seen == ["stopped"]


async def test_a_flow_that_waits_beyond_its_time_limit_is_stopped(
    engine: Engine, clock: LoopClock
) -> None:
    gate = Gate()
    execution = submitter_of(engine).submit_now(flow(gate.wait), 7, timeout=HOUR_S)
    clock.skip(HOUR_S)
    with pytest.raises(ExecutionTimeout):
        await execution
    assert await engine.execute(on_loop, 1) == 2
    assert gate.seen[-1] == "cleaned up"


async def test_a_flow_without_time_left_does_not_begin(engine: Engine) -> None:
    gate = Gate()
    with pytest.raises(ExecutionTimeout):
        await submitter_of(engine).submit_now(flow(gate.wait), 7, timeout=0.0)
    assert gate.seen == []


@pytest.mark.parametrize("steps", [0, 5])
async def test_a_flow_whose_executor_is_killed_is_cancelled_once(
    engine: Engine, steps: int
) -> None:
    gate = Gate()
    execution = submitter_of(engine).submit_now(flow(gate.wait), 7)
    for _ in range(steps):
        await asyncio.sleep(0)
    executor = engine.system.lookup(engine.stats().leases[0].executor)
    assert executor is not None
    executor.kill()
    with pytest.raises(ExecutorCrashed):
        await execution
    assert await engine.execute(on_loop, 1) == 2
    assert gate.seen == ["begun", "cancelled", "cleaned up"]


async def test_a_flow_that_kills_the_idle_executor_keeps_its_slot_until_it_ends(
    engine: Engine,
) -> None:
    (path,) = [str(ref.path) for ref in engine._engine_state.executor_pool.members]
    gate = Gate()

    @flow
    async def kill(value: int) -> int:
        executor = engine.system.lookup(path)
        assert executor is not None
        executor.kill()
        return await gate.wait(value)

    execution = submitter_of(engine).submit_now(kill, 7)
    behind = engine.submit(on_loop, 1)
    gate.let_go.set()
    assert [await execution, await behind] == [7, 2]


@pytest.mark.parametrize("isolation", ["inline", "loop"])
async def test_a_flow_that_fails_is_tried_again(isolation: Any) -> None:
    attempts: list[int] = []

    def fail_once(value: int) -> int:
        attempts.append(value)
        if len(attempts) == 1:
            raise ValueError(value)
        return value

    async def fail_once_on_loop(value: int) -> int:
        return fail_once(value)

    tried = fail_once if isolation == "inline" else fail_once_on_loop
    async with Engine(error_recovery=ErrorRecovery(delay=0.0)) as engine:
        await engine.execute(on_loop, 0)
        execution = submitter_of(engine).submit_now(
            flow(tried, isolation=isolation), 3, timeout=30.0
        )
        assert attempts == [3]
        assert await execution == 3
        assert engine.stats().retries == 1


@pytest.mark.parametrize("isolation", ["inline", "loop"])
async def test_an_exit_of_a_flow_ends_the_flow_alone(engine: Engine, isolation: Any) -> None:
    def leave(_: None) -> None:
        raise SystemExit(3)

    async def leave_on_loop(_: None) -> None:
        raise SystemExit(3)

    leaving = leave if isolation == "inline" else leave_on_loop
    execution = submitter_of(engine).submit_now(flow(leaving, isolation=isolation), None)
    assert isinstance(execution.exception(), FlowExited)


@pytest.mark.parametrize(
    "limits",
    [{"rate_limit": RateLimit(1000)}, {"resource_limits": ResourceLimits(memory="1TB")}],
)
async def test_a_limited_engine_plans_each_flow(limits: dict[str, Any]) -> None:
    async with Engine(**limits) as engine:
        execution = submitter_of(engine).submit_now(inline, 1)
        assert not execution.done()
        assert await execution == 2


async def test_a_flow_in_a_thread_begins_through_the_scheduler(engine: Engine) -> None:
    execution = submitter_of(engine).submit_now(echo, 1)
    assert not execution.done()
    assert await execution == 1


async def test_many_slow_flows_in_a_row_let_the_event_loop_run(engine: Engine) -> None:
    submitter_of(engine)._at_once_until = asyncio.get_running_loop().time() + HOUR_S
    execution = submitter_of(engine).submit_now(inline, 1)
    assert not execution.done()
    assert await execution == 2
    submitter_of(engine)._at_once_until = 0.0
    assert submitter_of(engine).submit_now(inline, 1).done()


async def test_a_caller_at_the_limit_can_submit_again_as_soon_as_it_has_its_result() -> None:
    go = asyncio.Event()
    waits = flow(go.wait)
    async with Engine(max_concurrency=1, queue_size=1) as engine:
        await engine.execute(on_loop, 0)
        first, _ = submitter_of(engine).submit_now(waits, None), engine.submit(on_loop, 0)
        go.set()
        await first
        again = engine.submit(on_loop, 1)
        with pytest.raises(EngineOverloaded):
            engine.submit(on_loop, 2)
        assert await again == 2


class Blocker:
    """A sync flow that blocks until it is let go, and returns its thread."""

    def __init__(self) -> None:
        self.entered, self.let_go = threading.Event(), threading.Event()

    def wait(self, value: int) -> int:
        self.entered.set()
        assert self.let_go.wait(30)
        return threading.get_ident()

    def start(self, engine: Engine) -> Execution[int]:
        """Return once the flow runs, without an iteration of the event loop."""
        execution = submitter_of(engine).submit_now(flow(self.wait), 0)
        assert self.entered.wait(30)
        return execution


@pytest.fixture
async def thread_id(engine: Engine, until: Until) -> int:
    """The thread of the engine's only executor, which is idle."""
    found: int = await engine.execute(flow(lambda _: threading.get_ident()), 0)
    await until(lambda: not engine.stats().leases)
    return found


def only_executor(engine: Engine) -> Any:
    (executor,) = engine._engine_state.executor_pool.members
    return executor


async def test_a_sync_flow_starts_at_once_in_the_thread_of_an_idle_engine_and_takes_its_slot(
    engine: Engine, thread_id: int
) -> None:
    blocker = Blocker()
    first, second = blocker.start(engine), submitter_of(engine).submit_now(inline, 1)
    assert second.status == "queued"
    blocker.let_go.set()
    assert await asyncio.gather(first, second) == [thread_id, 2]


async def test_an_executor_that_stops_lets_the_sync_flow_finish_that_started_at_once(
    engine: Engine, thread_id: int, until: Until
) -> None:
    blocker, executor = Blocker(), only_executor(engine)
    execution = blocker.start(engine)
    executor.stop()
    await until(lambda: not executor.is_alive)
    blocker.let_go.set()
    assert await execution == thread_id
    assert await engine.execute(inline, 1) == 2


@pytest.mark.parametrize("is_stopping", [False, True])
async def test_a_sync_flow_that_started_at_once_keeps_its_slot_when_its_executor_is_killed(
    engine: Engine, thread_id: int, until: Until, is_stopping: bool
) -> None:
    blocker, executor = Blocker(), only_executor(engine)
    execution = blocker.start(engine)
    if is_stopping:
        executor.stop()
        await until(lambda: not executor.is_alive)
    executor.kill()
    with pytest.raises(ExecutorCrashed):
        await execution
    assert engine.stats().abandoned == 1
    blocker.let_go.set()
    assert await engine.execute(inline, 1) == 2


async def test_a_sync_flow_outlives_an_executor_that_was_killed_just_before(
    engine: Engine, thread_id: int, until: Until
) -> None:
    only_executor(engine).kill()
    assert await submitter_of(engine).submit_now(flow(lambda value: value), 7) == 7
    await until(lambda: not engine.stats().leases)
