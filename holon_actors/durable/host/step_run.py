"""One attempt of a step: it passes its limits, its start is committed, and then it runs.

A `StepRun` takes what the step needs in a fixed order: the permits of the compositions around it,
its pacers, its own limits, and last a slot of the engine. It then records the start, and calls the
function on the `Engine` only when that is durable. So after a crash, the record shows whether the
step may have run.

The attempt ends with a result or an error in its record, or it is *interrupted* and has no outcome,
as by a shutdown. Such a step runs again. To *hold back* a step is to interrupt it only if its
function has not been called yet.

Two helpers depend on the waits of steps for limits. `Timeouts` starts the timer of a `timeout` only
when the work within it starts, and `LimitWait` decides when a job that only waits for a limit goes
back to the store.

A limit has *slots*, and a *permit* holds one of them. A *pacer* is a `rate_limit` or a `throttle`
around the step. The step's *record* in the store has its start and its result. To *release* a job
is to give it back to the store, from where any engine can take it. An engine *drains* while it
shuts down.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from signal import SIGINT, SIGTERM
from subprocess import CalledProcessError
from typing import Any, NamedTuple, Protocol, TypeVar, cast

from holon_transports.errors import CodecError

from holon_actors.durable.claiming import LIMIT_WAIT_S, Release
from holon_actors.durable.host.job_output import StepOutput
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.receipts import Committed, RolledBack
from holon_actors.durable.host.services import PROCESSES, JobServices
from holon_actors.durable.host.step_transaction import StepTransaction
from holon_actors.durable.host.waits import Waits
from holon_actors.durable.replay import (
    JobCall,
    Limit,
    LoopCall,
    Pause,
    Permit,
    StepCall,
    TimeoutCall,
    Watch,
    explain_labels,
    pause_for,
)
from holon_actors.flows import active_probe
from holon_actors.flows.calling.body import AsyncCall, Wiring
from holon_actors.flows.combinators.timing import TimeoutBody
from holon_actors.flows.job_output import current_sink
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.running import StepInfo, current_step, hides_errors, pause_for_wait
from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import Cancellable, StoreConnection
from holon_actors.persistence.rows import Head, JobRecord, life_cycle, record_changes
from holon_actors.runtime.errors import (
    EngineClosed,
    ExecutionCancelled,
    ExecutorCrashed,
    FlowExited,
    WorkerCrashed,
    WorkerStartError,
)
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.processes.worker_process import WorkerDied
from holon_actors.runtime.submission import submitter_of
from holon_actors.serving.errors import OutcomeUnknown

# Calls of these kinds do not start the timer of a `timeout` around them.
_NO_WORK = (TimeoutCall, LoopCall)

_EXIT_CODES = (-SIGTERM, -SIGINT)  # The exit codes of a process that a shutdown signal has killed.

T = TypeVar("T")

# A job with more records stays in memory while it waits for a limit, unless it blocks other jobs.
# It would otherwise replay them all for each step.
RECORDS_TO_REPLAY = 200

# Waits for limits end at multiples of this time, so that the jobs' releases share a commit.
_RELEASE_INTERVAL_S = 0.05


class Timeouts:
    """The timeouts of one job whose timers have not started.

    A timer starts when the work within its `timeout` does. As on an `Engine`, the wait for a limit
    around the timeout does not count, nor that for a slot of the engine. The wait for a limit
    within it does. Until its timer starts, a timeout has no record.
    """

    def __init__(self, connection: StoreConnection, journal: Journal, waits: Waits) -> None:
        self._connection = connection
        self._journal = journal
        self._waits = waits
        self._waiting: dict[Watch, TimeoutCall] = {}

    def add(self, timeout: TimeoutCall) -> None:
        """Start a timer, unless all that is within it has still to start."""
        inside = [call for call in timeout.watch.calls if not call.future.done()]
        has_steps = any(isinstance(call, (StepCall, LoopCall)) for call in inside)
        if has_steps and not any(map(_runs, inside)):
            self._waiting[timeout.watch] = timeout
        else:
            self._start(timeout)

    def note_accepted(self, call: JobCall) -> None:
        """Start the timers around a call that waits for no limit."""
        if not isinstance(call, StepCall) and not isinstance(call, _NO_WORK):
            self.start_around(call)

    def start_around(self, call: JobCall, passed: int | None = None) -> None:
        """Start the timers of the timeouts around a call.

        With `passed`, the call has got only that many of its permits so far. A timeout that is
        within a further one does not start yet.
        """
        if not self._waiting:
            return
        for watch in call.position.watches:
            timeout = self._waiting.get(watch)
            if timeout is None:
                continue
            if passed is None or len(timeout.position.permits) <= passed:
                self._start(self._waiting.pop(watch))

    def start_all(self) -> None:
        """Start all timers, as no step is left that would."""
        for timeout in self._waiting.values():
            self._start(timeout)
        self.clear()

    def remove(self, call: JobCall) -> None:
        """Forget a call, if it is a timeout that has not started."""
        if isinstance(call, TimeoutCall):
            self._waiting.pop(call.watch, None)

    def clear(self) -> None:
        """Forget all timeouts."""
        self._waiting.clear()

    def _start(self, timeout: TimeoutCall) -> None:
        record = self._journal.start_attempt(timeout, "waiting")
        record.due = self._connection.due_in(timeout.limit_s)
        self._waits.add(timeout)


def _runs(call: JobCall) -> bool:
    return call.record is not None and call.record.status in ("running", "waiting")


def is_interruption(error: BaseException, *, is_draining: bool) -> bool:
    """Return whether a step's error was caused by a shutdown signal, so that the step has not
    failed.

    A process manager may send the signal to all processes of a service, and a terminal sends it to
    the programs that a step has started. Those may exit before the engine starts to drain. An error
    that often has another cause counts only while the engine drains.
    """
    cause = error.__cause__
    if isinstance(error, WorkerCrashed):
        return error.exit_code in _EXIT_CODES
    if isinstance(error, WorkerStartError):
        was_signalled = isinstance(cause, WorkerDied) and cause.exit_code in _EXIT_CODES
        return is_draining or was_signalled
    if isinstance(error, FlowExited):
        return is_draining and isinstance(cause, KeyboardInterrupt)
    if isinstance(error, CalledProcessError):
        return error.returncode in _EXIT_CODES if is_draining else error.returncode == -SIGINT
    return False


class _Interrupted(BaseException):
    """The step has not started, or was stopped. It has no outcome."""


async def _unchanged(value: Any) -> Any:
    return value


class StartedStep(NamedTuple):
    """The first attempt of a step, which has been called without a `StepRun`."""

    call: StepCall
    record: JobRecord
    execution: Execution[Any]
    output: StepOutput
    free_slot: Release
    permit: Permit | None  # That of the step's own limit, if it has one.


class RunningJob(Protocol):
    """A job in memory, as its steps, its children and its inbox use it."""

    head: Head
    journal: Journal
    # The permits of compositions that the job's steps hold or wait for.
    permits: dict[Permit, None]
    new_steps: int  # The number of steps whose tasks have not run yet.
    needing_slots: int  # steps that hold a slot of the engine, or wait for nothing else

    @property
    def is_closing(self) -> bool:
        """True once the job's code will not run again in this engine."""

    def wake(self) -> None:
        """Have the job decide what comes next."""

    def pause(self, pause: Pause) -> None:
        """Pause the job when its steps in flight have finished."""

    def release(self, held_by: str | None = None) -> None:
        """Release the job when its steps in flight have finished, perhaps to wait for a limit."""

    def terminate(self) -> None:
        """Finish the job as cancelled, without its cleanup."""

    def leave_full_engine(self, held_by: str) -> None:
        """Release the job if none of its steps runs, and another engine has a free slot."""

    def is_running(self, step: StepRun) -> bool:
        """Return whether an attempt of a step has not finished."""

    def note_task_started(self) -> None:
        """Note that the task of a step runs."""

    def step_finished(self, step: StepRun) -> None:
        """Note that an attempt of a step has finished, with or without a result."""


class StepRun:
    """Runs the step of a call, and notifies its job when it has finished.

    Most steps have no limit of their own and find a free slot. Such a step gets a task only if its
    function waits.
    """

    def __init__(
        self,
        run: RunningJob,
        services: JobServices,
        call: StepCall,
        timeouts: Timeouts,
        started: StartedStep | None = None,
    ) -> None:
        self.call = call
        self.has_started = False  # True once the start is recorded.
        # The limit that the step waits for, unless that is the engine's own.
        self.awaited_limit: Limit | None = None
        self._run = run
        self._services = services
        self._timeouts = timeouts
        self._step = call.step
        self._needs_slot = False  # True once the step has passed its own limits.
        self._release: Release | None = None  # Frees the step's slot of the engine.
        # A copy of the record from before the start, with which the start can be undone.
        self._before: JobRecord | None = None
        # What `hold_back` cancels: the task that waits for limits, or the wait for the commit.
        self._waiting: asyncio.Future[Any] | None = None
        self._task: asyncio.Task[None] | None = None
        self._execution: Execution[Any] | None = None
        self._output: StepOutput | None = None
        self._waits = 0  # How many waits for other jobs are in progress: see `without_slot`.
        self._is_interrupted = False  # True once `hold_back` has cancelled the attempt.
        self._is_stopped = False  # True once `stop` has cancelled the running function.
        # The stages that had been abandoned before the step was stopped. It does not wait for them.
        self._lost: Collection[object] = ()
        self._transaction: StepTransaction | None = None  # This is set for `transaction=`.

        assert call.context is not None
        self._context = context = call.context.copy()
        context.run(active_probe.set, None)
        used_retries = call.position.used_retries
        info = StepInfo(run.head.id, call.key.text, run.head.key, used_retries=used_retries)
        context.run(current_step.set, info)
        self._rejected_wait: str | None = None  # The error of a wait that the step may hide.
        if context.get(hides_errors):
            context.run(pause_for_wait.set, self._note_rejected_wait)
        if call.position.opens is not None:
            call.position.opens.attempt = self

        if started is not None:
            self._adopt(started)
            return
        needs_task = self._step.pacing or self._step.has_transaction or self._missing_labels
        if not (needs_task or call.position.permits or self._limits()):
            self._release = self._services.steps.limits.take_free_slot(run.head)
        if self._release is None:
            run.new_steps += 1
            self._task = self._services.tasks.spawn(self._perform(self._pass_limits), context)
        else:
            self._note_needs_slot()
            self._record_start().add_done_callback(self._on_commit, context=context)

    def _adopt(self, started: StartedStep) -> None:
        """Take over an attempt that a `SingleStepRun` has started, and wait for its outcome."""
        self.has_started = True
        self._execution = started.execution
        self._output = started.output
        self._output.call = self.call
        self._release = started.free_slot
        self._note_needs_slot()
        outcome = partial(self._outcome_of_adopted, started)
        self._task = self._services.tasks.spawn(self._perform(outcome), self._context)

    async def _outcome_of_adopted(self, started: StartedStep) -> Any:
        try:
            return await self._outcome_of(started.execution)
        finally:
            if started.permit is not None:
                started.permit.free_slot()

    @property
    def is_in_thread(self) -> bool:
        """True once the step's function has been given to a thread."""
        return self._execution is not None and self._execution.isolation == "thread"

    @property
    def can_be_cancelled(self) -> bool:
        """True for an async step that is not in a thread."""
        return self._step.flow.is_async and not self.is_in_thread

    @property
    def open_transaction(self) -> StepTransaction | None:
        """The step's transaction, if its function has been called and may commit or has done so."""
        transaction = self._transaction
        if transaction is None or transaction.is_fenced or self._execution is None:
            return None
        return transaction

    def give_up_transaction(self) -> None:
        """Have the step's transaction rolled back, unless its commit was sent."""
        transaction = self.open_transaction
        if transaction is not None:
            transaction.give_up()

    def hold_back(self) -> None:
        """Cancel the step if its function has not been called yet."""
        if self._execution is None and not self._is_interrupted:
            self._is_interrupted = True
            if self._waiting is not None:
                self._waiting.cancel()

    def stop(self) -> None:
        """Cancel the step, or kill its process. A thread keeps running, and keeps its slots."""
        execution = self._execution
        if execution is None:
            self.hold_back()
        elif not self._is_stopped and not execution.done():
            self._is_stopped = True
            if self._transaction is not None:
                self._transaction.gate.close()
            self._lost = {*execution.host.input_users.abandoned}
            is_in_task = execution.isolation == "loop" and execution.stop is not None
            is_in_thread = execution.isolation == "thread" and execution.started
            if is_in_task or is_in_thread:
                execution._cancel_after_cleanup()
            else:
                execution.cancel()

    def stop_between_stages(self) -> None:
        """Let the step's running functions return, and start no further stage or attempt in it."""
        self.hold_back()
        if self._execution is not None and self._output is not None:
            self._execution._stop_between_stages()
            self._lost = {*self._execution.host.input_users.abandoned}
            for notify in self._output.on_stopping:
                notify()

    def wake_job(self) -> None:
        """Have the job run its code."""
        self._run.wake()

    def replay_job(self) -> None:
        """Stop the step without an outcome, and release its job, which is then replayed."""
        self.stop()
        self._run.release()

    def _note_rejected_wait(self, message: str) -> None:
        self._rejected_wait = message

    def _pause_for_rejected_wait(self) -> bool:
        """Pause the job if the step has tried to wait. Returns False if it has not."""
        if self._rejected_wait is None or self.call.is_withdrawn:
            return False
        self._run.pause(Pause("not-a-step", self._step.name, self._rejected_wait, self.call.record))
        return True

    async def without_slot(self, wait: Awaitable[T]) -> T:
        """Let the step wait for a job, which may need its slot."""
        self._waits += 1
        self._free_slot()
        self._run.wake()
        try:
            return await wait
        finally:
            self._waits -= 1
            if not self._waits and not self._is_stopped:
                await self._take_slot_again()

    async def _take_slot_again(self) -> None:
        """Get a slot of the engine after `without_slot`, unless the step needs none by then."""
        run = self._run
        release = await self._services.steps.limits.take_slot(run.head)
        if self._waits or self._release or not run.is_running(self):
            release()
        else:
            self._release = release
            self._note_needs_slot()
            run.wake()

    # --- without limits ---

    def _on_commit(self, is_durable: asyncio.Future[bool]) -> None:
        """Call a step that has no task, now that the commit of its start is over."""
        try:
            execution = self._submit(is_durable)
            if not execution.done():
                outcome = partial(self._outcome_of, execution)
                self._task = self._services.tasks.spawn(
                    self._perform(outcome), self._context.copy()
                )
                return
            self._succeed(self._result_of(execution))
        except BaseException as error:  # noqa: BLE001
            self._take_error(error)
        finally:
            if self._task is None:
                self._finish()

    # --- in a task ---

    async def _perform(self, outcome: Callable[[], Awaitable[Any]]) -> None:
        """Await the attempt's outcome, record it, and notify the job."""
        try:
            self._succeed(await outcome())
        except BaseException as error:  # noqa: BLE001
            self._take_error(error)
        finally:
            self._finish()

    async def _pass_limits(self) -> Any:
        """Get the permits of the compositions around the step, then run it, and return its
        result.
        """
        self._waiting = self._task
        self._run.note_task_started()
        self._run.journal.rows.has_waited = True
        if self._is_interrupted:
            raise _Interrupted
        if self._missing_labels:
            detail = explain_labels(self._step.flow, self._missing_labels, self._run.head.flow)
            self._run.pause(Pause("labels", self._step.name, detail))
            raise _Interrupted
        await self._services.wait_list_jobs.order.arrive(self._run.head)
        now = self._services.connection.local_time()
        delay_s = self._services.steps.limits.crashed.delay_s(self._crashes, now)
        if delay_s:
            await asyncio.sleep(delay_s)
        for passed, permit in enumerate(self.call.position.permits):
            self._run.permits[permit] = None
            self._timeouts.start_around(self.call, passed)
            await self._hold(permit)
        if self._step.pacing or self._step.limits:
            self._timeouts.start_around(self.call)
        return await self._within_limits()

    async def _hold(self, permit: Permit) -> None:
        """Wait until a permit holds a slot. A job that would overtake an earlier one is
        released.
        """
        run = self._run
        self.awaited_limit = permit.limit
        run.wake()
        acquire = partial(self._services.steps.limits.hold, permit, run.head, run.head.priority)
        if not life_cycle.is_starting(run.head):
            await acquire()
        else:
            order = self._services.wait_list_jobs.order
            if not await order.pass_limit(run.head, permit.limit, acquire):
                run.release(permit.limit.name)
                self._services.steps.limits.give_back(permit)
                raise _Interrupted
        self.awaited_limit = None

    async def _hold_after_pacers(self, pacing: Permit, permits: list[Permit]) -> None:
        """Get the permit `pacing`, pass the pacers, and then get the step's own `permits`.

        The job may go back to the store only while it waits for `pacing`. If it left later, it
        would lose the permits that it has got from the pacers.
        """
        head = self._run.head
        call: AsyncCall = _unchanged
        pacers = () if self._services.steps.stand_in else self._step.pacing
        for flow in reversed(pacers):
            call = flow.body.asynchronous(Wiring(flow.label, [call]))
        try:
            await self._hold(pacing)
            await call(self.call.value)
            for permit in permits:
                await self._services.steps.limits.hold(permit, head, head.priority)
        finally:
            pacing.free_slot()

    async def _within_limits(self) -> Any:
        """Pass the step's own limits, commit its start, run it, and return its result."""
        run = self._run
        limits = self._services.steps.limits
        shared = self.call.position.permits
        held = {permit.limit.key for permit in shared}
        own_permits = [Permit(limit) for limit in self._limits() if limit.key not in held]
        try:
            if self._step.pacing_limit is None:
                for permit in own_permits:
                    await self._hold(permit)
            else:
                await self._hold_after_pacers(Permit(self._step.pacing_limit), own_permits)
            self._note_needs_slot()
            run.wake()
            self._release = await self._take_slot([*shared, *own_permits])
            is_confirmed = await limits.confirm([*shared, *own_permits])
            # A suspension lets an open step finish, which needs its inner steps.
            is_inner = self.call.position.open_step is not None
            is_held = not is_inner and self._services.capacity.suspended.holds_back(run.head)
            if not is_confirmed or is_held:
                # The job is released, so that it takes all its slots again, in their order.
                run.release()
                raise _Interrupted
            is_durable = self._record_start()
            run.wake()
            with suppress(asyncio.CancelledError):
                await is_durable
            if self._step.has_transaction and not self._is_interrupted and self.call.record:
                services = self._services
                self._transaction = StepTransaction(services.connection, services.tasks, run.wake)
                return await services.receipts.run(
                    run.head,
                    self.call.record,
                    self._transaction,
                    lambda: self._outcome_of(self._submit(is_durable)),
                    lambda: self._is_interrupted,
                )
            return await self._outcome_of(self._submit(is_durable))
        finally:
            self._free_slot()
            for permit in own_permits:
                permit.free_slot()

    async def _take_slot(self, permits: list[Permit]) -> Release:
        """Wait for a slot of the engine. If that takes long while the step holds a global permit,
        the job may move to an engine with a free slot, as other engines may be waiting for that
        permit.
        """
        services = self._services
        limit = next((permit.limit for permit in permits if permit.limit.is_global), None)
        timer: Cancellable | None = None

        def check() -> None:
            nonlocal timer
            if limit is not None:
                if timer is not None:
                    self._run.leave_full_engine(limit.name)
                timer = services.connection.call_later(LIMIT_WAIT_S, check, services.context)

        check()
        try:
            return await services.steps.limits.take_slot(self._run.head)
        finally:
            if timer is not None:
                timer.cancel()

    async def _outcome_of(self, execution: Execution[Any]) -> Any:
        """Return the result of the step's function. If it was cancelled, first wait for what it has
        left running: its worker process, or the threads of its stages.
        """
        try:
            return await execution
        except asyncio.CancelledError:
            if self._task is not None and self._task.cancelling():
                raise
        if self._is_stopped and execution.isolation == "process":
            await execution.host.wait_for_process(execution)
        if self.call.is_withdrawn and not self.call.has_lost and self._step.flow.is_async:
            await self._wait_for_stages(execution)
        return self._result_of(execution)

    async def _wait_for_stages(self, execution: Execution[Any]) -> None:
        """Wait for the threads and the batch that a cancelled async step has left running.

        If the step contains timeouts, this waits no longer than the longest of them, because a
        thread that such a timeout would have abandoned may never end.
        """
        bodies = [stage.body for stage in stages_of(self._step.flow)]
        limits = [body.limit_s for body in bodies if isinstance(body, TimeoutBody)]
        with suppress(TimeoutError):
            async with asyncio.timeout(max(limits, default=None)):
                while True:
                    users = execution.host.input_users.users_of(execution)
                    running = users.difference(self._lost)
                    if not running:
                        break
                    await asyncio.wait(running)

    # --- with or without a task ---

    @property
    def _missing_labels(self) -> Collection[str]:
        """The labels that the step requires, and this engine lacks."""
        required = self._step.flow.meta.requires
        return frozenset(required) - self._services.registry.labels if required else ()

    @property
    def _crashes(self) -> int:
        return 0 if self.call.record is None else self.call.record.crashes

    def _limits(self) -> list[Limit]:
        """Return the step's own limits, in the order in which it passes them."""
        step = self._step
        if not step.limits and not self._crashes:
            return [PROCESSES] if self._services.steps.is_in_process(step) else []
        limits = [limit for limit in step.limits if limit.rate is None]
        if not limits and self._services.steps.is_in_process(step):
            limits.append(PROCESSES)
        crashed = self._services.steps.limits.crashed.limit_after(self._crashes)
        if crashed is not None:
            limits.append(crashed)
        # Rates come last, as the step has to start soon after it has passed them.
        return limits + [limit for limit in step.limits if limit.rate is not None]

    def _note_needs_slot(self) -> None:
        self._needs_slot = True
        self._run.needing_slots += 1

    def _free_slot(self) -> None:
        self._run.needing_slots -= self._needs_slot
        self._needs_slot = False
        release, self._release = self._release, None
        if release is not None:
            release()

    def _record_start(self) -> asyncio.Future[bool]:
        """Record the start. The future is True if it is durable."""
        journal = self._run.journal
        call = self.call
        self._timeouts.start_around(self.call)
        self._before = None if call.record is None else replace(call.record)
        record = journal.start_attempt(call, "running", at_most_once=self._step.at_most_once)
        record_changes.allow_to_run(record, has_receipt=self._step.has_transaction)
        self.has_started = True
        is_durable = self._waiting = journal.durable()
        return is_durable

    def _submit(self, is_durable: asyncio.Future[bool]) -> Execution[Any]:
        """Call the step's function, now that the wait for the commit of its start is over."""
        run = self._run
        step = self._step
        record = self.call.record
        assert record is not None
        if is_durable.cancelled() or self._is_interrupted or run.journal.is_fenced:
            self._undo_start(record, self._before)
            raise _Interrupted
        run.head.retries += record.attempts > 1
        attempt = run.journal.replay.attempt_of(self.call)
        info = current_step.get() if attempt > 1 else None
        if info is not None:
            current_step.set(info._replace(attempt=attempt))
        self._output = StepOutput(run.journal.output, self.call, attempt)
        current_sink.set(self._output)
        steps = self._services.steps
        if steps.stand_in is None:
            self._execution = submitter_of(steps.engine).submit_valid(
                step.flow, self.call.value, step.isolation
            )
        else:
            self._execution = steps.stand_in.submit(steps.engine, run.head, self.call)
        return self._execution

    def _undo_start(self, record: JobRecord, before: JobRecord | None) -> None:
        """Restore the record of a step whose start was recorded, but whose function was not
        called.
        """
        self.has_started = False
        if before is None:
            self._run.journal.discard(record)
            self.call.record = None
            return
        record_changes.undo_start(record, before)
        self._run.journal.save(record)

    def _result_of(self, execution: Execution[Any]) -> Any:
        try:
            return execution.result()
        except asyncio.CancelledError:
            if self._is_stopped or execution.is_stopping:
                raise
            # The job has not stopped the step, so the shutdown of the `Engine` has cancelled it.
            raise ExecutionCancelled(self._step.name) from None

    def _finish(self) -> None:
        if self._output is not None:
            self._output.call = None
        self._free_slot()
        self._services.lease.finished_steps.add(self._step.name)
        self._run.step_finished(self)

    def _succeed(self, result: Any) -> None:
        """Record the step's result, or pause the job if the result cannot be stored."""
        record = self.call.record
        name = self._step.name
        assert record is not None
        if self._pause_for_rejected_wait():
            return
        open_step = self.call.position.open_step
        if open_step is not None and type(result) is not Committed:
            open_step.outcomes[self.call] = result, None
        try:
            data = result.data if type(result) is Committed else values.dump(result)
            self._run.journal.succeed(record, data)
        except CodecError as error:
            record.is_stopping = False
            if open_step is not None:
                # The open step gets the result from memory, and a replay repeats the call.
                self._run.journal.discard(record)
                self._run.journal.succeed(record, b"")
            elif not self.call.future.done():
                self._run.pause(pause_for(error, f"the result of step {name!r}", name, record))

    def _take_error(self, error: BaseException) -> None:
        """Record an error if it is the outcome of the step. Without one, the step runs again."""
        if isinstance(error, _Interrupted | asyncio.CancelledError):
            return
        is_done = self._execution is not None and self._execution.done()
        is_of_step = is_done or isinstance(error, Exception)
        if isinstance(error, KeyboardInterrupt) or not is_of_step:
            raise error
        is_draining = self._services.capacity.is_draining
        if is_done and (
            type(error) is RolledBack or is_interruption(error, is_draining=is_draining)
        ):
            self._note_interruption(error)
        elif not self._pause_for_rejected_wait():
            open_step = self.call.position.open_step
            is_raisable = isinstance(error, Exception) and not isinstance(error, StopIteration)
            if open_step is not None and is_raisable:
                open_step.outcomes[self.call] = None, cast("Exception", error)
            self._fail(error)

    def _note_interruption(self, error: BaseException) -> None:
        """Record that the step has to run again. A signal counts as a crash unless the engine
        drains, so that the step is not repeated for ever.
        """
        run = self._run
        record = self.call.record
        assert record is not None
        if record.status == "running":
            is_rollback = type(error) is RolledBack  # Rollbacks have their limit in `receipts`.
            is_crash = not is_rollback and not self._services.capacity.is_draining
            record_changes.interrupt(record, is_crash=is_crash)
            if not is_rollback:
                self._services.report.interrupted(run.head, self._step, error)
            run.journal.save(record)

    def _fail(self, error: BaseException) -> None:
        """Record an error as the step's outcome. If the `Engine` has shut down, release the job
        instead.
        """
        journal = self._run.journal
        step = self._step
        if isinstance(error, EngineClosed) and self._services.steps.engine.state != "running":
            self._run.release()
            return
        # A step can fail before its start, for example in the store of its `rate_limit`.
        if not self.has_started:
            journal.start_attempt(self.call, "running", at_most_once=step.at_most_once)
        record = self.call.record
        assert record is not None
        if step.at_most_once and isinstance(error, WorkerCrashed | ExecutorCrashed):
            lost = error
            error = OutcomeUnknown(step.name)
            error.__cause__ = lost
        record.may_have_run = isinstance(error, OutcomeUnknown)
        journal.fail(record, error)


class LimitWait:
    """Decides when a job whose steps only wait for a limit goes back to the store.

    There it costs nothing, blocks no other job, and any engine with a free slot can take it. `wake`
    has the job call `check` again.
    """

    def __init__(self, services: JobServices, head: Head, wake: Callable[[], None]) -> None:
        self._services = services
        self._head = head
        self._wake = wake
        self._limit: Limit | None = None  # The limit that the job is waiting for.
        self._timer: Cancellable | None = None
        self._is_over = False  # True once the job has waited `LIMIT_WAIT_S` for that limit.

    def check(self, steps: Iterable[StepRun]) -> str | None:
        """Return the name of the limit that all these steps wait for, if that takes too long.

        If they wait for different limits, it returns one of them only if the engine would otherwise
        take no other job of the flow.
        """
        limits = self._services.steps.limits
        awaited = {step.awaited_limit for step in steps}
        if awaited != {None}:
            # A slot that is reserved for the job is of a later limit. The holders of the awaited
            # limit may be waiting for that very slot.
            limits.free_reserved(self._head.id)
        limit = min(filter(None, awaited), key=lambda candidate: candidate.name, default=None)
        is_blocking = self._services.capacity.is_blocked(self._head.flow)
        is_undecided = len(awaited) > 1 and not is_blocking
        if None in awaited or is_undecided:
            limit = None
        if limit != self._limit:
            self._start(limit)
        if limit is None:
            return None
        # A job leaves at once if the limit is slow. But a job that has come back from a wait list
        # waits the full time, or it might never pass two limits in a row.
        is_hopeless = self._head.held_at is None and limits.is_slow(limit)
        return limit.name if self._is_over or is_hopeless else None

    def close(self) -> None:
        """Stop the timer."""
        self._start(None)

    def _start(self, limit: Limit | None) -> None:
        """Start to time the wait for another limit, or stop timing if `limit` is None."""
        if self._timer is not None:
            self._timer.cancel()
        self._limit = limit
        self._is_over = False
        self._timer = None
        if limit is not None:
            connection = self._services.connection
            delay_s = LIMIT_WAIT_S + -connection.local_time() % _RELEASE_INTERVAL_S
            self._timer = connection.call_later(delay_s, self._on_timer, self._services.context)

    def _on_timer(self) -> None:
        self._is_over = True
        self._wake()
