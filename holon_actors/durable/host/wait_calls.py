"""Records the start and the end of a job's sleeps, backoffs, timeouts and waits for events.

A *call* is anything that the job's code waits for, and its *record* in the store holds its result.
These calls have no work. They join `Waits`, which decides which of them ends next. A *backoff* is
the wait between two attempts of a `retry`. Events arrive in the job's *inbox*.
"""

from holon_transports.errors import ClassChanged

from holon_actors.durable.host.call_kind import Decision, Next, is_answered
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.timeouts import Timeouts
from holon_actors.durable.host.waits import WaitResult, Waits
from holon_actors.durable.replay import (
    BackoffCall,
    ChildCall,
    EventCall,
    JobCall,
    SleepCall,
    TimeoutCall,
)
from holon_actors.flows import FlowTimeout
from holon_actors.flows.retrying import WAIT_MAX_S
from holon_actors.persistence.codec import dump_error, error_text, short_inner_errors, values
from holon_actors.persistence.codec.inputs import load_as
from holon_actors.persistence.rows import Event, keys, record_changes

type WaitCall = SleepCall | BackoffCall | EventCall | TimeoutCall


class WaitCalls:
    """The calls of a job that wait for a time or an event. See `CallKind`."""

    def __init__(
        self, journal: Journal, services: JobServices, waits: Waits, timeouts: Timeouts
    ) -> None:
        self._journal = journal
        self._services = services
        self._waits = waits
        self._timeouts = timeouts

    # --- starting ---

    def begin(self, call: WaitCall) -> Decision:
        """Start a wait, or continue the one that an earlier run has recorded."""
        if is_answered(call):
            return Next.DELIVER
        if call.record is not None and call.record.status not in ("cancelled", "interrupted"):
            self._waits.add(call)
        elif not isinstance(call, TimeoutCall):
            self._start(call)
        elif call.is_blocked:
            # The timeout would spend its time on waiting for cancelled work.
            return Next.LAUNCH
        else:
            self._timeouts.add(call)
        return Next.NOTHING

    def _start(self, call: SleepCall | BackoffCall | EventCall) -> None:
        """Record that a wait starts now, and when it is over."""
        record = self._journal.start_attempt(call, "waiting")
        record.due = self._due(*self._plan_wait(call))
        if isinstance(call, SleepCall):
            self._journal.rows.save_result(record, values.dump(call.sleep.length))
        elif isinstance(call, BackoffCall):
            stored_error = dump_error(call.plan.error)
            record.error = error_text(stored_error)
            record.inner_errors = short_inner_errors(stored_error)
        self._waits.add(call)

    def _plan_wait(
        self, call: SleepCall | BackoffCall | EventCall
    ) -> tuple[float | None, float | None]:
        """Return for how many seconds a call waits, or else until when."""
        connection = self._services.connection
        match call:
            case SleepCall():
                return call.sleep.seconds, call.sleep.until
            case BackoffCall():
                seconds, until = call.plan.wait(connection.local_time())
                return seconds, None if until is None else min(until, connection.now() + WAIT_MAX_S)
            case EventCall():
                return call.wait.timeout_s, None

    def _due(self, seconds: float | None, until: float | None) -> float | None:
        """Return the end of a wait for `seconds`, or else `until`. None means that it has none."""
        if seconds is None:
            return until
        connection = self._services.connection
        return connection.due_in(seconds) if seconds else connection.now()

    def end_backoffs(self, last_seq: int) -> None:
        """Make the backoffs due now, for `retry_now`. Those after `last_seq` keep their time."""
        waits = self._waits
        for call, record in tuple(waits.backoffs.items()):
            if record.seq <= last_seq:
                record_changes.end_backoff(record, waits.read_at)
                self._journal.save(record)
                waits.add(call)

    # --- stopping ---

    def withdraw(self, call: WaitCall) -> Decision:
        """End a wait without a result."""
        self._waits.remove(call)
        self._timeouts.remove(call)
        if call.record is not None:
            self._journal.cancel(call.record)
        return Next.NOTHING

    def keep_event(self, call: JobCall, gives_back: bool) -> None:
        """Put an event that cancelled code has received into the inbox again, unless an earlier run
        has. With `gives_back` a later wait may receive it, and otherwise it is only listed as
        unread.
        """
        record = call.record
        head = self._journal.head
        if record is None or record.event_row is None:
            return
        event, suffix = record_changes.return_event(record, call.value)
        # An event that is only listed as unread goes under the empty name, which no wait reads.
        name = event.name if gives_back else ""
        key = keys.events(head.id, head.nonce, name) + suffix
        self._journal.rows.put(key, event.packed())
        self._journal.save(record)
        if gives_back:
            self._waits.give_back(key, event)

    # --- finishing ---

    def record(self, call: JobCall, result: WaitResult) -> Next:
        """Record the event or the timer that ends a wait. After an invalid event it continues."""
        if isinstance(result.content, Event):
            assert isinstance(call, EventCall)
            assert result.key is not None
            return self._record_event(call, result.key, result.content)
        self._record_timer(call, result.at)
        return Next.DELIVER

    def _record_event(self, call: EventCall, key: bytes, event: Event) -> Next:
        """Record the event that had `key` in the inbox, or move it to the invalid ones."""
        assert call.record is not None
        error = _why_invalid(event, call)
        if error is not None:
            head = self._journal.head
            event.error = error
            invalid_key = keys.invalid_events(head.id, head.nonce) + key[-16:]
            self._journal.rows.put(invalid_key, event.packed())
            self._services.report.invalid_event(head, event)
            return Next.NOTHING
        self._waits.remove(call)
        record_changes.take_event(call.record, event, key)
        self._journal.succeed(call.record, event.value)
        return Next.DELIVER

    def _record_timer(self, call: JobCall, expired_at: float) -> None:
        """Record that the time of a wait is over."""
        journal = self._journal
        record = call.record
        assert record is not None
        self._waits.remove(call)
        match call:
            case EventCall():
                timeout_s = call.wait.timeout_s
                if timeout_s is None:
                    # A deploy has removed the timeout, but the wait keeps its end.
                    timeout_s = expired_at - record.started_at
                journal.fail(record, FlowTimeout(f"{call.wait.made_by}({call.name})", timeout_s))
            case SleepCall():
                journal.succeed(record, record.inline)  # `_start` has stored the sleep's length.
            case TimeoutCall():
                name = _find_unknown_outcome(call)
                journal.succeed(record, b"" if name is None else values.dump(name))
            case _:  # a backoff
                journal.succeed(record, b"" if call.value is None else values.dump(call.value))


def _why_invalid(event: Event, call: EventCall) -> str | None:
    """Return why an event does not have the type that a call waits for, or None if it has."""
    try:
        load_as(event.value, call.wait.types[event.name])
    except ClassChanged:
        return None  # The event is valid, so the job pauses until its code can read it.
    except ValueError as error:
        return str(error)
    return None


def _find_unknown_outcome(timeout: TimeoutCall) -> str | None:
    """Return the name of a call whose outcome is unknown once `timeout` has interrupted it."""
    for inner in timeout.watch.calls:
        is_interrupted = not inner.future.done() and not inner.is_protected_from(timeout)
        if is_interrupted and _has_started_once(inner):
            return inner.name
    return None


def _has_started_once(call: JobCall) -> bool:
    """Return whether a call must not be repeated, and may have had its effect."""
    record = call.record
    if record is None:
        return False
    if isinstance(call, ChildCall) and call.is_unknown_if_interrupted:
        return True
    return record.at_most_once and (record.may_have_run or record.has_result)
