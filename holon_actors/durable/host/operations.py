"""Carries out the calls of one job: starts steps, timers and children, and collects their
results.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from hashlib import blake2b
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.durable.client import ID_MAX, NewJob, child_job
from holon_actors.durable.codec import load_error, values
from holon_actors.durable.host.journal import RECORDS_MAX
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_run import RunningJob, StepRun
from holon_actors.durable.host.waits import WaitResult, Waits
from holon_actors.durable.replay import Call, Pause, pause_for
from holon_actors.durable.rows import Event, Outcome, Record, child_nonce, keys
from holon_actors.flows import Flow, FlowTimeout
from holon_actors.flows.requirements import stages_of
from holon_actors.jobs import JobCancelled
from holon_actors.serving.errors import OutcomeUnknown

__all__ = ["Operations"]

POISON_CRASHES = 5


class Operations:
    """What the code of a job waits for. `create` stores a child job."""

    def __init__(
        self, run: RunningJob, services: JobServices, create: Callable[..., Awaitable[bool]]
    ) -> None:
        self.waits = Waits(run.head)
        self.pending: dict[Call, None] = {}  # steps and children that have not been launched
        self.steps: dict[Call, StepRun] = {}
        self.creating: dict[Call, None] = {}  # children whose jobs are being stored
        # Steps that the code has cancelled. Later ones wait until they have finished, so that a
        # compensation does not overtake what it undoes.
        self.stopping: dict[Call, None] = {}
        self.results: deque[Call] = deque()  # recorded, and not yet received by the code
        self._run = run
        self._journal = run.journal
        self._services = services
        self._create_job = create

    # --- starting ---

    def accept(self, call: Call) -> None:
        """Take a call that the replay allows to start."""
        record = call.record
        is_new = record is None or record.status in ("cancelled", "interrupted")
        if record is None and len(self._journal.replay.records) + len(self.pending) >= RECORDS_MAX:
            advice = "use flows.loop, whose finished iterations are discarded, or child jobs"
            self._run.pause(
                Pause("too-large", call.name, f"it has {RECORDS_MAX:,} records: {advice}")
            )
        elif call.kind == "loop":
            self._checkpoint(call)
        elif record is not None and record.has_result:
            self.results.append(call)
        elif call.kind in ("step", "child"):
            self._accept_work(call)
        else:
            if is_new:
                record = self._journal.start_attempt(call, "waiting")
                record.due = self._due(call)
                if call.kind == "sleep":
                    self._journal.rows.save_result(record, values.dump(call.subject.length))
            self.waits.add(call)

    def _accept_work(self, call: Call) -> None:
        record = call.record
        if record is not None and record.child is not None and record.status != "cancelled":
            self._services.registry.add_fallback(call.subject)
            self.waits.add(call, child_nonce(self._run.head, record.child))
            if record.status == "waiting":
                return
        self.pending[call] = None

    def _due(self, call: Call) -> float | None:
        connection = self._services.connection
        subject = call.subject
        match call.kind:
            case "sleep":
                seconds = subject.seconds
                until = subject.until
            case "backoff":
                seconds = subject(connection.local_time())
                until = None
            case "timeout":
                seconds = subject[0]
                until = None
            case _:
                seconds = subject.timeout_s
                until = None
        return (
            until
            if seconds is None
            else connection.due_in(seconds)
            if seconds
            else connection.now()
        )

    def _checkpoint(self, call: Call) -> None:
        """Record the start of a loop, or replace an iteration's records by its result."""
        journal = self._journal
        record = call.record
        if record is None:
            journal.succeed(journal.start_attempt(call, "running"), b"")
        else:
            try:
                data = values.dump(call.value)
            except CodecError as error:
                self._run.pause(pause_for(error, f"the value of loop {call.name!r}", call.name))
                return
            for each in journal.replay.finish_iteration(record):
                journal.rows.discard(each)
            journal.succeed(record, data)
            record.name = call.name
            record.order = None
        self.results.append(call)

    def launch(self) -> bool:
        """Launch the pending calls. Returns True if there were any."""
        if not self.pending or self.stopping:
            return False
        calls, self.pending = self.pending, {}
        for call in calls:
            record = call.record
            if call.kind == "child":
                self._launch_child(call)
            elif record is not None and record.may_have_run and call.subject.at_most_once:
                record.at_most_once = True
                self._journal.fail(record, OutcomeUnknown(call.name))
                self.results.append(call)
            elif record is not None and record.crashes >= POISON_CRASHES:
                detail = (
                    f"step {call.name!r} was in flight during {record.crashes} crashes: check"
                    " whether it runs out of memory or exits its process. If it holds the GIL or"
                    ' blocks the event loop for longer than `lease`, give it isolation="process"'
                )
                self._run.pause(Pause("poison", call.name, detail, record))
            elif not self._run.is_closing:
                self.steps[call] = StepRun(self._run, self._services, call)
        return True

    def _launch_child(self, call: Call) -> None:
        run = self._run
        record = call.record
        is_new = record is None or record.child is None or record.status == "cancelled"
        # The attempts of a retry have the same key, and each needs a job of its own.
        unique = f"{call.key.text} {self._journal.replay.next_number()}"
        suffix = f"/{call.name[:64]}/{blake2b(unique.encode(), digest_size=6).hexdigest()}"
        job_id = run.head.id[: ID_MAX - len(suffix)] + suffix
        if record is not None and record.child is not None and not is_new:
            job_id = record.child
        try:
            assert call.context is not None
            rows = call.context.copy().run(
                child_job,
                run.head,
                job_id,
                call.subject,
                call.value,
                self._services.connection.now(),
            )
        except CodecError as error:
            run.pause(pause_for(error, f"the input of child {call.name!r}", call.name))
            return
        at_most_once = _may_not_repeat(call.subject)
        self._journal.start_attempt(call, "running", at_most_once=at_most_once).child = job_id
        if is_new:
            self.waits.add(call, rows.head.nonce)
        self.creating[call] = None
        self._services.tasks.spawn(self._create(run, call, rows))

    async def _create(self, run: RunningJob, call: Call, child: NewJob) -> None:
        record = call.record
        assert record is not None
        try:
            if await self._journal.durable():
                self._services.registry.add_fallback(call.subject)
                await self._create_job(child, retry_config_errors=True)
                if record.status == "running":
                    record.status = "waiting"
                    self._journal.save(record)
        finally:
            del self.creating[call]
            if call.future.cancelled():
                self._journal.cancel(record)
            run.wake()

    # --- finishing ---

    def close(self) -> None:
        """Forget the job, which starts nothing more. Its steps in flight still finish."""
        del self._run

    def step_finished(self, step: StepRun) -> None:
        """Note that an attempt of a step has finished, with or without a result."""
        call = step.call
        del self.steps[call]
        self.stopping.pop(call, None)
        if call.future.done():
            return
        if call.record is not None and call.record.has_result:
            self.results.append(call)
        else:
            self.pending[call] = None

    def withdraw(self, call: Call) -> None:
        """Stop what a call has started, as the code no longer waits for it."""
        self.pending.pop(call, None)
        self.waits.remove(call)
        if (step := self.steps.get(call)) is not None:
            if step.can_be_cancelled or call.has_lost or not step.has_started:
                step.stop()
            else:
                step.hold_back()
            if step.can_be_cancelled or not call.has_lost:
                self.stopping[call] = None
        if call.record is not None and call not in self.creating:
            self._journal.cancel(call.record)

    def record(self, result: WaitResult) -> Call | None:
        """Record what has happened, and return the call that has its result by that."""
        call = result.call
        what = result.what
        journal = self._journal
        self.waits.take(result)
        if result.key is not None:
            journal.rows.put(result.key, None)
        if call is None or (isinstance(what, Event) and self._reject_if_invalid(call, result)):
            return None
        record = call.record
        assert record is not None
        self.waits.remove(call)
        self.pending.pop(call, None)
        if isinstance(what, Event):
            journal.succeed(record, what.value)
        elif isinstance(what, Outcome):
            (journal.fail if what.is_error else journal.succeed)(record, what.data)
        elif call.kind == "event":
            journal.fail(
                record, FlowTimeout(f"wait_for_event({call.name})", call.subject.timeout_s)
            )
        else:
            journal.succeed(record, self._timer_result(call))
        return call

    def record_stopped_child(self, result: WaitResult) -> None:
        """Record the outcome of a child that was asked to stop. If it was cancelled, it has no
        result, so that it runs again after a `resume`.
        """
        call = self.record(result)
        outcome = result.what
        assert isinstance(outcome, Outcome)
        if call is None or call.record is None:
            return
        if outcome.is_error and isinstance(load_error(outcome.data), JobCancelled):
            call.record.status = "cancelled"
            call.record.error = ""
            call.record.is_exempt = True
            self._journal.rows.save_result(call.record, b"")
            self.pending[call] = None
        else:
            self.results.append(call)

    def _reject_if_invalid(self, call: Call, result: WaitResult) -> bool:
        """Move an event to the invalid ones if it is not valid for the call. Returns True if so."""
        event = result.what
        head = self._run.head
        assert isinstance(event, Event)
        assert result.key is not None
        try:
            values.load_as(event.value, call.subject.type)
        except ValueError as error:
            event.error = str(error)
        else:
            return False
        key = keys.invalid_events(head.id, head.nonce) + result.key[-16:]
        self._journal.rows.put(key, event.packed())
        self._services.report.invalid_event(head, event)
        return True

    def _timer_result(self, call: Call) -> bytes:
        """Return the length of a sleep. For a timeout, return the name of a step within it whose
        outcome is unknown.
        """
        if call.kind == "sleep" and call.record is not None:
            return call.record.inline
        for inner in call.subject[1].calls if call.kind == "timeout" else ():
            record = inner.record
            if record is not None and not inner.future.done() and _has_started_once(record):
                return values.dump(record.name)
        return b""


def _may_not_repeat(flow: Flow[Any, Any]) -> bool:
    """Return whether a flow has a step with `idempotent=False`, or a function that may call one."""
    return any(
        stage.meta.at_most_once or (stage.meta.durable and not stage.body.parts)
        for stage in stages_of(flow)
    )


def _has_started_once(record: Record) -> bool:
    return record.at_most_once and (record.may_have_run or record.has_result)
