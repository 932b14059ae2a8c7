"""What happens to executions when their executor or another actor fails."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from holon_actors.actors import ActorFailed, ActorRef, ActorSystem
from holon_actors.flows import flow
from holon_actors.runtime import Engine, EngineClosed, ErrorRecovery, ExecutorCrashed
from tests.runtime.sample_flows import echo, fail_until, sleep_forever

Until = Callable[[Callable[[], object]], Awaitable[None]]


def executor_of(engine: Engine) -> ActorRef[Any]:
    """The actor that holds the only grant."""
    (grant,) = engine.stats().leases
    found = engine.system.lookup(grant.executor)
    assert found is not None
    return found


class Attempts:
    """A flow whose first attempt never ends, while later attempts end at once."""

    def __init__(self) -> None:
        self.count = 0
        self.started = threading.Event()
        self.let_go = threading.Event()

    def in_thread(self, _: Any) -> int:
        self.count += 1
        count = self.count
        self.started.set()
        if count == 1:
            assert self.let_go.wait(30)
        return count

    async def on_loop(self, _: Any) -> int:
        self.count += 1
        self.started.set()
        if self.count == 1:
            await asyncio.Event().wait()
        return self.count


async def test_a_killed_executor_is_replaced_and_its_execution_retried() -> None:
    attempts = Attempts()
    async with Engine(max_concurrency=1, error_recovery=ErrorRecovery(delay=0.0)) as engine:
        execution = engine.submit(flow(attempts.on_loop))
        await asyncio.to_thread(attempts.started.wait)
        executor_of(engine).kill()
        assert await execution == 2
        assert execution.attempts == 2
        assert engine.stats().executor_crashes == 1
        assert await engine.execute(echo, "alive") == "alive"


async def test_without_error_recovery_the_execution_fails_and_says_why() -> None:
    attempts = Attempts()
    async with Engine(max_concurrency=1) as engine:
        execution = engine.submit(flow(attempts.on_loop, name="victim"))
        await asyncio.to_thread(attempts.started.wait)
        executor_of(engine).kill()
        with pytest.raises(ExecutorCrashed, match="'victim'") as caught:
            await execution
        assert "executor-1" in caught.value.executor
        assert await engine.execute(echo, "alive") == "alive"


async def test_a_thread_that_lost_its_executor_keeps_the_slot_until_it_returns(
    until: Until,
) -> None:
    attempts = Attempts()
    async with Engine(max_concurrency=1, error_recovery=ErrorRecovery(delay=0.0)) as engine:
        execution = engine.submit(flow(attempts.in_thread))
        await asyncio.to_thread(attempts.started.wait)
        executor_of(engine).kill()
        await until(lambda: engine.stats().executor_crashes)
        await until(lambda: engine.stats().queued == 1)
        assert engine.stats().abandoned == 1
        assert attempts.count == 1
        attempts.let_go.set()
        # The late outcome of the first attempt does not count: the second one's does.
        assert await execution == 2
    assert engine.stats().leases == ()


async def test_a_retry_may_run_while_the_thread_of_the_first_attempt_goes_on(until: Until) -> None:
    attempts = Attempts()
    async with Engine(max_concurrency=2, error_recovery=ErrorRecovery(delay=0.0)) as engine:
        execution = engine.submit(flow(attempts.in_thread))
        await asyncio.to_thread(attempts.started.wait)
        executor_of(engine).kill()
        assert await execution == 2
        assert engine.stats().abandoned == 1
        attempts.let_go.set()
        await until(lambda: engine.stats().leases == ())


@pytest.mark.system
async def test_a_worker_process_ends_with_its_executor(
    note: str, read_note: Callable[[], Awaitable[str]]
) -> None:
    async with Engine(isolation="process", max_concurrency=1, kill_grace=0.05) as engine:
        execution = engine.submit(sleep_forever, note)
        await read_note()
        executor_of(engine).kill()
        with pytest.raises(ExecutorCrashed):
            await execution
        assert await engine.execute(echo, "alive") == "alive"


async def test_an_executor_that_fails_is_restarted_and_takes_work_again(until: Until) -> None:
    failures: list[ActorFailed] = []
    async with Engine(max_concurrency=1) as engine:
        await engine.execute(echo, 1)
        engine.system.events.subscribe(ActorFailed, failures.append)
        executor = engine.system.lookup("/user/engine/executor-1")
        assert executor is not None
        executor.tell("nonsense")
        await until(lambda: failures)
        assert isinstance(failures[0].error, TypeError)
        assert await engine.execute(echo, 2) == 2


async def test_work_behind_the_failed_execution_is_not_lost() -> None:
    attempts = Attempts()
    async with Engine(max_concurrency=1) as engine:
        await asyncio.gather(*[engine.submit(echo, n) for n in range(500)])
        first = engine.submit(flow(attempts.in_thread))
        others = [engine.submit(echo, n) for n in range(50)]
        await asyncio.to_thread(attempts.started.wait)
        executor_of(engine).kill()
        with pytest.raises(ExecutorCrashed):
            await first
        attempts.let_go.set()
        assert await asyncio.gather(*others) == list(range(50))


async def test_a_replaced_scheduler_goes_on_where_the_last_one_stopped(until: Until) -> None:
    gate = threading.Event()
    entered = threading.Event()

    @flow
    def wait(value: Any) -> Any:
        entered.set()
        assert gate.wait(30)
        return value

    async with Engine(max_concurrency=1) as engine:
        executions = [engine.submit(wait, n) for n in range(3)]
        await asyncio.to_thread(entered.wait)
        scheduler = engine.system.lookup("/user/engine/scheduler")
        assert scheduler is not None
        scheduler.kill()
        await until(lambda: not scheduler.is_alive)
        gate.set()
        assert await asyncio.gather(*executions) == [0, 1, 2]
        assert await engine.execute(echo, 4) == 4


async def test_an_engine_whose_supervisor_is_killed_fails_what_it_had_accepted(
    until: Until,
) -> None:
    from holon_actors.runtime import EngineClosed

    attempts = Attempts()
    engine = Engine(max_concurrency=1)
    await engine.start()
    executions = [engine.submit(flow(attempts.on_loop)), engine.submit(echo, 1)]
    await asyncio.to_thread(attempts.started.wait)
    root = engine.system.lookup("/user/engine")
    assert root is not None
    root.kill()
    for outcome in await asyncio.gather(*executions, return_exceptions=True):
        assert isinstance(outcome, EngineClosed | ExecutorCrashed)
    with pytest.raises(EngineClosed):
        engine.submit(echo, 1)
    await engine.shutdown()


async def test_retries_of_threads_keep_their_context_apart(note: str) -> None:
    async with Engine(error_recovery=ErrorRecovery(delay=0.0)) as engine:
        assert await engine.execute(fail_until, (note, 3)) == 3


async def test_a_storm_of_failures_escalates_and_the_engine_still_works(until: Until) -> None:
    executions = []

    def submit_at_the_escalation(failure: ActorFailed) -> None:
        # Any earlier, a second executor would run it, and the failing one be stopped as surplus.
        if failure.ref.path == "/user/engine":
            executions.append(engine.submit(echo, 2))

    async with Engine(max_concurrency=1) as engine:
        await engine.execute(echo, 1)
        engine.system.events.subscribe(ActorFailed, submit_at_the_escalation)
        executor = engine.system.lookup("/user/engine/executor-1")
        assert executor is not None
        for _ in range(25):
            executor.tell("nonsense")
        await until(lambda: executions)
        assert await executions[0] == 2
        assert await engine.execute(echo, 3) == 3
        await until(lambda: engine.stats().leases == ())  # the thread of a failed executor too


async def test_a_grant_on_its_way_to_a_failing_executor_is_not_lost() -> None:
    async with Engine(max_concurrency=1) as engine:
        await engine.execute(echo, 1)
        executor = engine.system.lookup("/user/engine/executor-1")
        assert executor is not None
        for n in range(10):
            execution = engine.submit(echo, n)
            executor.tell("nonsense")
            assert await execution == n
    assert engine.stats().leases == ()


async def test_a_blocking_inline_flow_is_named_and_the_executor_is_not(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with (
        ActorSystem("web", slow_handler=1e-9, attach=False) as system,
        Engine(system=system, isolation="inline") as engine,
    ):
        assert await engine.execute(flow(len, name="size"), "four") == 4
    texts = [record.getMessage() for record in caplog.records]
    assert [text for text in texts if text.startswith("flow 'size' blocked the event loop for")]
    assert not [text for text in texts if "executor" in text]


class ThreadLimit:
    """Lets only `free` further threads start."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, free: int) -> None:
        self.free = free
        self.rejected = 0
        self.error = "can't start new thread"
        real_start = threading.Thread.start

        def start(thread: threading.Thread) -> None:
            if not self.free:
                self.rejected += 1
                raise RuntimeError(self.error)
            self.free -= 1
            real_start(thread)

        monkeypatch.setattr(threading.Thread, "start", start)


async def test_a_call_waits_until_a_thread_can_start(monkeypatch, until: Until) -> None:
    async with Engine() as engine:
        limit = ThreadLimit(monkeypatch, free=0)
        waiting = engine.submit(echo, 1, isolation="thread")
        await until(lambda: limit.rejected >= 2)
        assert await engine.execute(echo, 2, isolation="inline") == 2
        limit.free = 10
        assert await waiting == 1
        assert engine.stats().executors <= 2


async def test_calls_share_the_threads_that_could_start(monkeypatch, caplog) -> None:
    async with Engine(max_concurrency=8) as engine:
        ThreadLimit(monkeypatch, free=1)
        calls = [engine.submit(echo, number, isolation="thread") for number in range(30)]
        assert await asyncio.gather(*calls) == list(range(30))
    assert "ERROR" not in caplog.text


@pytest.mark.slow
async def test_a_call_fails_if_no_thread_will_ever_start(monkeypatch) -> None:
    async with Engine() as engine:
        ThreadLimit(monkeypatch, free=0).error = "can't create new thread at interpreter shutdown"
        with pytest.raises(EngineClosed):
            await engine.execute(echo, 1, isolation="thread")
