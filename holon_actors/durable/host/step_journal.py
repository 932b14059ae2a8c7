"""Writes the start and the outcome of one attempt into the record of its step.

The *record* is the step's row in the store. Changes of it go to the job's `Journal`, which commits
them. An *outcome* is a result or an error. An attempt without one is *interrupted*, and runs again.

An *open step* makes calls of its own, which are recorded too. An engine *drains* while it shuts
down. To *release* a job is to give it back to the store, from where any engine can take it.

A step with `transaction=` may return `Committed`, which has its serialized result. It raises
`RolledBack` if it has had no effect, and has to run again.
"""

import asyncio
from dataclasses import replace
from signal import SIGINT, SIGTERM
from subprocess import CalledProcessError
from typing import Any, cast

from holon_transports.errors import CodecError

from holon_actors.durable.host.receipts import Committed, RolledBack
from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.timeouts import Timeouts
from holon_actors.durable.replay import Pause, StepCall, pause_for
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import JobRecord, record_changes
from holon_actors.runtime.errors import (
    EngineClosed,
    ExecutorCrashed,
    FlowExited,
    WorkerCrashed,
    WorkerStartError,
)
from holon_actors.runtime.processes.worker_process import WorkerDied
from holon_actors.serving.errors import OutcomeUnknown

_EXIT_CODES = (-SIGTERM, -SIGINT)  # The exit codes of a process that a shutdown signal has killed.


class StepJournal:
    """What one attempt writes: `write_start`, and then at most one of the other `write_` methods or
    `undo_start`. Only `write_error` may come without a start.
    """

    def __init__(
        self, call: StepCall, job: RunningJob, services: JobServices, timeouts: Timeouts
    ) -> None:
        self.has_started = False  # True once the start is recorded, even before its commit.
        self._call = call
        self._job = job
        self._services = services
        self._timeouts = timeouts
        # A copy of the record from before the start, or None if the start has created it.
        self._before: JobRecord | None = None
        self._rejected_wait: str | None = None

    def adopt(self) -> None:
        """Note that a `SingleStepRun` has written the start."""
        self.has_started = True

    def write_start(self) -> asyncio.Future[bool]:
        """Record the start. The future is True once that is durable, and False if the job has
        another owner. This starts the timers of the timeouts around the step, but no commit.
        """
        journal = self._job.journal
        call = self._call
        self._timeouts.start_around(call)
        self._before = None if call.record is None else replace(call.record)
        record = journal.start_attempt(call, "running", at_most_once=call.step.at_most_once)
        record_changes.allow_to_run(record, has_receipt=call.step.has_transaction)
        self.has_started = True
        return journal.durable()

    def undo_start(self) -> None:
        """Restore the record, as the function will not be called."""
        record = self._call.record
        assert record is not None
        self.has_started = False
        if self._before is None:
            self._job.journal.discard(record)
            self._call.record = None
        else:
            record_changes.undo_start(record, self._before)
            self._job.journal.save(record)

    def note_rejected_wait(self, message: str) -> None:
        """Note that the step has tried a wait that only a job can make. The step may hide that
        error, so any outcome now pauses the job.
        """
        self._rejected_wait = message

    def write_result(self, result: Any) -> None:
        """Record the step's result, or pause the job if the result cannot be stored."""
        call = self._call
        journal = self._job.journal
        record = call.record
        assert record is not None
        if self._pause_for_rejected_wait():
            return
        open_step = call.position.open_step
        if open_step is not None and type(result) is not Committed:
            open_step.outcomes[call] = result, None
        try:
            data = result.data if type(result) is Committed else values.dump(result)
            journal.succeed(record, data)
        except CodecError as error:
            record.is_stopping = False  # If the step was cancelled, nothing waits for it any more.
            if open_step is not None:
                # The open step gets the result from memory, and a replay repeats the call.
                journal.discard(record)
                journal.succeed(record, b"")
            elif not call.future.done():
                name = call.step.name
                self._job.pause(pause_for(error, f"the result of step {name!r}", name, record))

    def write_error(self, error: BaseException, *, has_function_ended: bool) -> None:
        """Record an error as the outcome, unless it only means that the step has to run again."""
        is_draining = self._services.capacity.is_draining
        if has_function_ended and type(error) is RolledBack:
            self._write_interruption(is_crash=False)  # Rollbacks have their limit in `receipts`.
        elif has_function_ended and _is_from_signal(error, is_draining=is_draining):
            # A signal counts as a crash, so that the step is not repeated for ever.
            if self._write_interruption(is_crash=not is_draining):
                self._services.report.interrupted(self._job.head, self._call.step, error)
        elif not self._pause_for_rejected_wait():
            open_step = self._call.position.open_step
            is_raisable = isinstance(error, Exception) and not isinstance(error, StopIteration)
            if open_step is not None and is_raisable:
                open_step.outcomes[self._call] = None, cast("Exception", error)
            self._write_failure(error)

    def _pause_for_rejected_wait(self) -> bool:
        """Pause the job if the step has tried to wait. Returns False if it has not."""
        call = self._call
        if self._rejected_wait is None or call.is_withdrawn:
            return False
        self._job.pause(Pause("not-a-step", call.step.name, self._rejected_wait, call.record))
        return True

    def _write_interruption(self, *, is_crash: bool) -> bool:
        """Record that the step has to run again. Returns False if the job has cancelled it."""
        record = self._call.record
        assert record is not None
        if record.status != "running":
            return False
        record_changes.interrupt(record, is_crash=is_crash)
        self._job.journal.save(record)
        return True

    def _write_failure(self, error: BaseException) -> None:
        """Record an error as the outcome, or release the job if the `Engine` has shut down."""
        journal = self._job.journal
        step = self._call.step
        if isinstance(error, EngineClosed) and self._services.steps.engine.state != "running":
            self._job.release()
            return
        # A step can fail before its start, for example in the store of its `rate_limit`.
        if not self.has_started:
            journal.start_attempt(self._call, "running", at_most_once=step.at_most_once)
        record = self._call.record
        assert record is not None
        if step.at_most_once and isinstance(error, WorkerCrashed | ExecutorCrashed):
            crash = error
            error = OutcomeUnknown(step.name)
            error.__cause__ = crash
        # A step with `idempotent=False` that may have run is not repeated by a replay.
        record.may_have_run = isinstance(error, OutcomeUnknown)
        journal.fail(record, error)


def _is_from_signal(error: BaseException, *, is_draining: bool) -> bool:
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
