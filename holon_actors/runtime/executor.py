"""Executor actors. An executor occupies a slot and runs the executions of a grant.

The isolation decides where executions run: `inline` in the actor's message handler, `loop` as a
task, `thread` in the executor's worker thread, and `process` in a worker process from a pool.
The thread is started on first use and kept. A failed executor is replaced, and its current
execution goes through error recovery like any other failure.

An *execution* is one submitted run of a flow. Each running flow occupies one of the engine's
*slots*, and a *grant* is the right to run one or more executions in a slot (see `planner.py`). An
execution is *withdrawn* when its caller no longer waits for it, after a cancellation or a timeout.
To *settle* an execution is to record its outcome.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors import Actor, ActorRef
from holon_actors.actors.kernel.reasons import KILLED
from holon_actors.runtime.execution import begin, context_of, drive, perform
from holon_actors.runtime.messages import AnyGrant, RunGrant
from holon_actors.runtime.planner import SLICE_S
from holon_actors.runtime.threads import WorkerThread
from holon_actors.util.flow_warnings import warn_once
from holon_actors.util.interrupts import is_from_user

if TYPE_CHECKING:
    from holon_actors.runtime.engine_state import EngineState
    from holon_actors.runtime.processes.process_pool import ProcessPool
    from holon_actors.runtime.processes.worker_slot import WorkerSlot


_STOPPED = "it was stopped"  # why an execution has lost its executor
_THREAD_RETRY_S = 0.1  # A slot stays occupied for this long if its thread could not start.
# Python's error at a limit of threads. Others, as at the interpreter's exit, are permanent.
_AT_THREAD_LIMIT = "can't start new thread"


class Executor(Actor):
    """Runs executions, one grant at a time."""

    def __init__(self, engine_state: EngineState) -> None:
        self._engine_state = engine_state
        self._grant: AnyGrant | None = None
        self._thread: WorkerThread | None = None
        # Set while this executor uses a worker process.
        self._slot: tuple[ProcessPool, WorkerSlot] | None = None
        # The method that runs a grant, by isolation.
        self._runners = {
            "inline": self._run_inline,
            "loop": self._run_on_loop,
            "thread": self._run_in_thread,
            "process": self._run_in_process,
        }

    def started(self) -> None:
        """Report this executor as ready."""
        self._engine_state.executor_ready(self.ref)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Awaitable[None] | None:
        """Run the executions of a `RunGrant`."""
        if type(message) is not RunGrant:
            raise TypeError(f"an executor takes Run messages, not {message!r}")
        self._grant = grant = message.grant
        if message.begun is not None:
            return self._supervise(grant, message.begun)
        if not grant.unstarted:  # taken back before the message arrived
            self._finished(grant, 0)
            return None
        return self._runners[grant.isolation](grant)

    def start_in_thread(self, grant: AnyGrant) -> None:
        """Run a grant as `RunGrant` does, but without a message and a task, which take longer than
        a short flow. This executor has a thread.
        """
        assert self._thread is not None
        if self._cell.stop_reason is None:
            self._grant = grant
            grant.is_direct = True
            self._thread.work(grant, partial(self._finished, grant))
        # Otherwise this executor is about to stop, and will return the executions to the queue.

    def restarting(self, error: BaseException, message: Any) -> Awaitable[None]:
        """Clean up after a failure, and pass the reason on to the execution that was running."""
        return self._clean_up(f"{type(error).__name__}: {error}")

    async def stopped(self) -> None:
        """Clean up after a stop or kill. A stop waits for a grant of `start_in_thread`."""
        thread = self._thread
        grant = self._grant
        is_killed = self._cell.stop_reason == KILLED
        try:
            if grant and thread and thread.is_busy and grant.is_direct and not is_killed:
                freed = self._engine_state.workload.loop.create_future()
                thread.on_free = partial(_set_unless_cancelled, freed)
                self._finished(grant, await freed)
        finally:
            await self._clean_up(_STOPPED)

    async def _clean_up(self, reason: str) -> None:
        """End the thread and the process, and settle the current grant."""
        thread = self._thread
        pool_and_slot = self._slot
        engine_state = self._engine_state
        # The next grant may be in a message that is still unread; none of its executions has
        # started.
        is_grant_unread = self._grant is None
        grant = self._grant or engine_state.executor_pool.assigned.get(self.ref)

        self._thread = self._slot = self._grant = None
        engine_state.executor_pool.leave(self.ref)
        if thread is not None:
            del engine_state.thread_starters[self.ref]
            engine_state.end_thread(thread)
        if pool_and_slot is not None:
            pool, slot = pool_and_slot
            try:
                await slot.close()
            finally:
                pool.give_back(slot)

        if grant is None:
            return
        if is_grant_unread and grant.owner is not None and grant.owner.stop is not None:
            grant.owner.stop()  # the execution started before this executor got the grant
        if thread is None or not thread.is_busy:
            engine_state.recover(grant, self.ref.path, reason)
        else:
            # The slot stays occupied until the thread has finished.
            thread.on_free = lambda _: engine_state.workload.finish(grant, 0)
            engine_state.recover_executions(grant, self.ref.path, reason)
            if grant.state == "running":
                grant.state = "abandoned"

    def _finished(self, grant: AnyGrant, ended: int) -> None:
        """Give up a grant, of which `ended` executions have finished."""
        self._grant = None
        self._engine_state.grant_over(self.ref, grant, ended)

    # --- ways to run ---

    def _run_inline(self, grant: AnyGrant) -> None:
        """Run executions in this handler for up to `SLICE_S`. The rest return to the queue."""
        engine_state = self._engine_state
        unstarted = grant.unstarted
        clock = engine_state.workload.loop.time
        now = clock()
        slice_end = now + SLICE_S
        slow_s = engine_state.blocking_flows.limit_s
        ended = 0
        while unstarted and now < slice_end:
            execution = unstarted.popleft()
            if execution.withdrawn:
                continue
            begin(execution, grant, now)
            try:
                result = perform(execution)
            except BaseException as error:
                if is_from_user(error):  # a Ctrl-C ends the program, and this executor fails
                    raise
                engine_state.workload.failed(execution, error)
            else:
                engine_state.workload.succeeded(execution, result)
            ended += 1
            started = now
            now = clock()
            if now - started > slow_s:
                engine_state.blocking_flows.report(execution, now - started)
        self._finished(grant, ended)

    async def _run_on_loop(self, grant: AnyGrant) -> None:
        engine_state = self._engine_state
        loop = engine_state.workload.loop
        execution = grant.unstarted.popleft()
        if begin(execution, grant, loop.time()):
            running = drive(execution)
            task = loop.create_task(running, context=context_of(execution))
            execution.stop = task.cancel
            try:
                await asyncio.wait((task,))
            finally:
                task.cancel()  # no effect if the task is done
            try:
                outcome = task.result()
            except (KeyboardInterrupt, asyncio.CancelledError) as error:
                # A Ctrl-C has ended the program, or the task was cancelled before its first step.
                outcome = False, error
            engine_state.settle(execution, *outcome)
        self._finished(grant, 1)

    async def _supervise(self, grant: AnyGrant, task: asyncio.Task[None]) -> None:
        """Wait for a flow that started before this executor had the grant."""
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError:  # this executor was killed, and the outcome is decided
            self._engine_state.recover_executions(grant, self.ref.path, _STOPPED)
            task.cancel()
            raise
        self._finished(grant, 1)

    async def _run_in_thread(self, grant: AnyGrant) -> None:
        if self._thread is None:
            try:
                self._thread = self._engine_state.start_thread()
            except RuntimeError as error:
                if _AT_THREAD_LIMIT not in str(error):
                    raise
                await self._give_back(grant)
                return
            self._engine_state.thread_starters[self.ref] = self.start_in_thread
        freed = self._engine_state.workload.loop.create_future()
        self._thread.work(grant, partial(_set_unless_cancelled, freed))
        self._finished(grant, await freed)

    async def _give_back(self, grant: AnyGrant) -> None:
        """Return a grant for which no thread could start, after a backoff."""
        warn_once(
            "sync flows are waiting, because no further thread can start: raise the limit"
            " (ulimit -u, TasksMax, or the container's pids), or lower the concurrency"
        )
        engine_state = self._engine_state
        engine_state.executor_pool.note_no_thread(self.ref)
        if engine_state.threads:
            # The executions return before the backoff, or later ones would get each thread that is
            # freed.
            engine_state.workload.planner.reclaim(grant)
            engine_state.wake()
        await asyncio.sleep(_THREAD_RETRY_S)
        self._finished(grant, 0)

    async def _run_in_process(self, grant: AnyGrant) -> None:
        """Run executions in one process for up to `SLICE_S`. The rest return to the queue."""
        engine_state = self._engine_state
        unstarted = grant.unstarted
        # A flow with a `max_concurrency` has its own pool of processes. Such a flow never shares a
        # grant, so the pool of the first execution is right for all.
        placement = unstarted[0].placement if unstarted else None
        limit = None if placement is None else placement.pool
        loads = None if placement is None else placement.loads
        pool = engine_state.processes.of(limit)
        slot = await pool.take(loads)
        self._slot = pool, slot
        clock = engine_state.workload.loop.time
        now = clock()
        slice_end = now + SLICE_S
        ended = 0
        while unstarted and now < slice_end:
            execution = unstarted.popleft()
            if execution.withdrawn:
                continue
            begin(execution, grant, now)
            loads = None if execution.placement is None else execution.placement.loads
            engine_state.settle(execution, *await slot.run(execution, loads))
            ended += 1
            now = clock()
        self._slot = None
        pool.give_back(slot)
        self._finished(grant, ended)


def _set_unless_cancelled(future: asyncio.Future[int], result: int) -> None:
    if not future.cancelled():
        future.set_result(result)
