"""Starts the steps of one job, and decides how those end that its code no longer waits for.

A *call* is anything that the job's code waits for, and its *record* in the store holds its result.
A `StepRun` is one *attempt* of a step, and writes its start and its result to that record. A call
is *withdrawn* when the code stops waiting for it, and has *lost* if a timeout or a race is the
reason. A *barrier* has the withdrawn calls whose work must finish before later calls start.

A step with `transaction=` must not commit after the code has learned that it is cancelled. So the
job *gives up* such transactions first, and waits for any commit that is already in flight.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import Any, NamedTuple

from holon_actors.durable.claiming import Release
from holon_actors.durable.host.call_kind import Decision, Next, is_answered
from holon_actors.durable.host.job_output import StepOutput
from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_admission import Admission
from holon_actors.durable.host.step_function import StepFunction
from holon_actors.durable.host.step_journal import StepJournal
from holon_actors.durable.host.step_run import StepRun
from holon_actors.durable.host.submit_once import SubmitOnce
from holon_actors.durable.host.timeouts import Timeouts
from holon_actors.durable.replay import (
    JobCall,
    Pause,
    Permit,
    Program,
    Start,
    StepCall,
    Submission,
    TimeoutCall,
)
from holon_actors.persistence.rows import Head, JobRecord, record_changes
from holon_actors.runtime.execution import Execution
from holon_actors.serving.errors import OutcomeUnknown

# A step that was in flight during this many crashes is not run again, and its job is paused.
POISON_CRASHES = 5


class _Withdrawal(Enum):
    """What becomes of a running step that the code no longer waits for.

    In each case, a step whose function has not been called yet is cancelled.
    """

    FINISH = auto()  # It runs to its end, and its transaction may commit.
    CANCEL = auto()  # It is cancelled, or its process is killed. A thread keeps running.
    FINISH_WITHOUT_COMMIT = auto()  # It runs to its end, but its transaction is given up.
    STOP_BETWEEN_STAGES = auto()  # Its running functions return, and no further one starts.


class StartedStep(NamedTuple):
    """The first attempt of a step, which has been called without a `StepRun`."""

    call: StepCall
    record: JobRecord
    execution: Execution[Any]
    output: StepOutput
    free_slot: Release
    permit: Permit | None  # That of the step's own limit, if it has one.


class Steps:
    """The steps of a job. See `CallKind`."""

    def __init__(self, run: RunningJob, services: JobServices, timeouts: Timeouts) -> None:
        self.running: dict[JobCall, StepRun] = {}
        # The calls among `running` that have lost, and still run in a thread. Only the end of a job
        # with `key_concurrency` waits for them.
        self._abandoned: dict[JobCall, None] = {}
        # The steps that will be abandoned once it is certain that they do not commit.
        self._to_abandon: list[StepRun] = []
        self._run = run
        self._journal = run.journal
        self._services = services
        self._timeouts = timeouts

    @property
    def is_busy(self) -> bool:
        """True while a step runs that is not abandoned."""
        return len(self.running) > len(self._abandoned)

    def close(self) -> None:
        """Forget the job, which starts nothing more. Its steps in flight still finish."""
        del self._run

    # --- starting ---

    def begin(self, call: StepCall) -> Decision:
        """Have a step launched, unless an earlier run has recorded its result."""
        return Next.DELIVER if is_answered(call) else Next.LAUNCH

    def launch(self, call: StepCall) -> Decision:
        """Start an attempt of a step. Instead, a step with `idempotent=False` that may have run
        fails with `OutcomeUnknown`, and a step that keeps crashing its process pauses the job.
        """
        record = call.record
        if record is not None and record.may_have_run and call.step.at_most_once:
            record.at_most_once = True
            self._journal.fail(record, OutcomeUnknown(call.name))
            return _decide_next(call)
        if record is not None and record.crashes >= POISON_CRASHES:
            detail = (
                f"step {call.name!r} was in flight during {record.crashes} crashes: check"
                " whether it runs out of memory or exits its process. If it holds the GIL or"
                ' blocks the event loop for five minutes, give it isolation="process"'
            )
            return Pause("poison", call.name, detail, record)
        if not self._run.is_closing:
            if type(call.value) is Submission:
                call.value.store = SubmitOnce(self._journal, self._services, call.key.text).store
            self._start(call, None)
        return Next.NOTHING

    def adopt(self, program: Program, step: StartedStep) -> None:
        """Replay a job up to its first step, which is in flight."""
        event = program.advance()
        assert isinstance(event, Start)
        (call,) = event.calls
        assert isinstance(call, StepCall)
        self._start(call, step)

    def _start(self, call: StepCall, started: StartedStep | None) -> None:
        """Build an attempt from its parts, and start it."""
        run = self._run
        services = self._services
        admission = Admission(call, run, services, self._timeouts)
        journal = StepJournal(call, run, services, self._timeouts)
        function = StepFunction(call, run, services)
        if started is not None:
            admission.adopt(started.free_slot, started.permit)
            journal.adopt()
            function.adopt(started.execution, started.output)
        step = StepRun(call, run, admission, journal, function, services.tasks.spawn)
        if call.position.opens is not None:
            call.position.opens.attempt = step
        step.start()
        self.running[call] = step

    # --- finishing ---

    def record(self, call: StepCall) -> Decision:
        """Note that an attempt has finished. If it has a result, that is in the step's record."""
        del self.running[call]
        self._abandoned.pop(call, None)
        return _decide_next(call)

    def withdraw(self, call: StepCall) -> Decision:
        """Stop a step that the code no longer waits for, as far as its kind allows."""
        record = call.record
        must_finish = _must_finish(call)
        if record is not None:
            if must_finish:
                record_changes.await_cancelled_step(record)
            self._journal.cancel(record)
        step = self.running.get(call)
        if step is None:
            return _decide_next(call)
        match _decide_withdrawal(call, step, self._journal.head, must_finish=must_finish):
            case _Withdrawal.FINISH:
                step.hold_back()
            case _Withdrawal.CANCEL:
                step.function.give_up_transaction()
                step.stop()
            case _Withdrawal.FINISH_WITHOUT_COMMIT:
                step.function.give_up_transaction()
                step.hold_back()
            case _Withdrawal.STOP_BETWEEN_STAGES:
                step.function.give_up_transaction()
                step.stop_between_stages()
        if call.has_lost and step.function.is_in_thread:
            self._to_abandon.append(step)
        return Next.NOTHING

    def abandon_lost(self) -> None:
        """Stop waiting for the threads that have lost, except for those that may still commit."""
        if not self._to_abandon:
            return
        running = [step for step in self._to_abandon if self.running.get(step.call) is step]
        self._to_abandon = []
        for step in running:
            if step.function.open_transaction is None:
                self._abandoned[step.call] = None
                step.call.leave_barriers()
            else:
                self._to_abandon.append(step)

    # --- steps with `transaction=` ---

    def prepare_stop(self) -> bool:
        """Give up the transactions that a cancellation of the whole job will reach. Returns False
        while the job has to wait, because one of them may commit.
        """
        return self._give_up_transactions(call for call in self.running if not call.level)

    def prepare_timer(self, timer: JobCall) -> bool:
        """Like `prepare_stop`, for a timer that has expired."""
        if isinstance(timer, TimeoutCall):
            reached = (call for call in timer.watch.calls if not call.is_protected_from(timer))
            return self._give_up_transactions(reached)
        # This may be the timer of an `asyncio.timeout`, and only the code knows what that will
        # cancel. So no transaction is given up yet, but the commits in flight go first.
        transactions = (step.function.open_transaction for step in self.running.values())
        return not any(transaction.is_committing for transaction in filter(None, transactions))

    def _give_up_transactions(self, calls: Iterable[JobCall]) -> bool:
        """Returns True once it is certain that none of the running steps among `calls` commits."""
        steps = []
        for call in calls:
            is_shielded = call.is_shielded or (call.task is not None and call.task.is_shielded)
            if call in self.running and not is_shielded:
                steps.append(self.running[call])
        for step in steps:
            step.function.give_up_transaction()
        return all(step.function.open_transaction is None for step in steps)


def _decide_next(call: JobCall) -> Next:
    """Decide what becomes of a step that is not running: its result is delivered, it runs again, or
    it is over and leaves its barriers. A withdrawn step runs again only if it has to finish and its
    outcome is unknown.
    """
    record = call.record
    if not call.is_withdrawn:
        return Next.DELIVER if is_answered(call) else Next.LAUNCH
    if record is not None and record.is_stopping and record.may_have_run:
        return Next.LAUNCH
    call.leave_barriers()
    return Next.NOTHING


def _must_finish(call: StepCall) -> bool:
    """Return whether a withdrawn step has to run to its end, even after a crash."""
    is_unstoppable = call.step.is_message or call.is_shielded
    return is_unstoppable and not call.is_abandoned


def _decide_withdrawal(
    call: StepCall, step: StepRun, head: Head, *, must_finish: bool
) -> _Withdrawal:
    """Return how a running step ends.

    A step with `idempotent=False` is allowed to finish where that is possible. If it were
    interrupted, its outcome would be unknown after a `resume`.
    """
    if must_finish:
        return _Withdrawal.FINISH
    if call.step.at_most_once and call.is_left_over:
        return _Withdrawal.FINISH
    if step.function.can_be_cancelled or call.has_lost:
        return _Withdrawal.CANCEL
    if call.step.at_most_once and not head.stopping:
        return _Withdrawal.FINISH_WITHOUT_COMMIT
    return _Withdrawal.STOP_BETWEEN_STAGES
