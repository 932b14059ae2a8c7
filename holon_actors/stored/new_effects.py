"""Collects the *effects* of a stored actor's code: its messages, jobs, events and rows.

Nothing takes effect before the next checkpoint, so a failed handler leaves no trace. Values are
serialized at once, so that an error names the line that caused it, and so that the handler may
continue to change them.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, tzinfo
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import SEED_BYTES, Name, Reminder, Seeds, pack
from holon_actors.persistence.rows.entity_layouts import PARKED_S
from holon_actors.typed_values.setting_checks import check_id, require

if TYPE_CHECKING:
    from holon_actors.persistence.submits.new_jobs import NewJob, SubmitOptions
    from holon_actors.storage.store import NewRow

# The effects of one turn have to fit into one commit, behind those of earlier turns.
EFFECTS_BYTES_MAX = 512 << 20
_ROW_BYTES = 200  # An effect takes about this much beside its own bytes.


class NewMessage(NamedTuple):
    """A message, and the version that the recipient's class has in this process."""

    to: Name
    data: bytes
    version: int
    trace: list[str] | None = None  # The effects of one checkpoint may come from several traces.
    seed: bytes = b""


class NewReminder(NamedTuple):
    """A reminder that is due after `after_s`, or `at` a time, or else by its `cron`."""

    data: bytes
    after_s: float | None
    at: float | None
    every_s: float | None
    cron: list[str] | None = None  # The expression and the time zone.

    def is_set_as(self, present: Reminder | None) -> bool:
        """Return whether to set this again would change nothing, or else would only skip a run."""
        if self.cron is None or present is None:
            return False
        return present.cron == self.cron and present.data == self.data

    def start(self, name: str, now: float, trace: list[str] | None, seed: bytes) -> Reminder:
        """Return the reminder at its first time."""
        if self.cron is not None:
            seed += pack(*self.cron)
            return Reminder(name, self.data, now, self.every_s, trace, seed).follow_cron(now)
        due = self.at if self.after_s is None else now + self.after_s
        assert due is not None
        return Reminder(name, self.data, due, self.every_s, trace, seed)


class NewCall(NamedTuple):
    """A submit, an event or a cancel for a job."""

    kind: Literal["submit", "event", "cancel"]
    job_id: str
    job: NewJob | None = None
    is_plain: bool = False  # It is a submit without options.
    times: list[Any] | None = None  # See `SubmitCall`.
    then: bytes | None = None  # This and the next are those of a `Then`.
    is_typed: bool = False
    event_name: str = ""
    data: bytes = b""  # The value of an event.


class EffectsMark(NamedTuple):
    """How many effects there were at one moment, and their bytes."""

    message_count: int
    call_count: int
    event_count: int
    row_count: int
    size: int


def make_reminder(
    name: str, message: object, after: Duration | None, at: datetime | None, every: Duration | None
) -> NewReminder:
    """Check the arguments of `remind`. Raises `ConfigError` and `CodecError`."""
    check_id("remind(name)", name)
    if after is None and at is None and every is None:
        raise ConfigError(f"remind({name!r}) needs a time: give after=, at=, every= or cron=")
    if after is not None and at is not None:
        raise ConfigError(f"remind({name!r}): give either after= or at=, not both")
    every_s = None if every is None else seconds_of("remind(every)", every)
    after_s = every_s if after is None else seconds_of("remind(after)", after, zero=True)
    if at is not None:
        unchecked: object = at
        is_aware = isinstance(unchecked, datetime) and unchecked.utcoffset() is not None
        require("remind(at)", at, is_aware, "a datetime with a time zone")
        after_s = None
    timestamp = None if at is None else at.timestamp()
    return NewReminder(values.dump_command(message), after_s, timestamp, every_s)


def make_cron_reminder(name: str, message: object, cron: str, tz: str | tzinfo) -> NewReminder:
    """Like `make_reminder`, for one that follows the calendar."""
    from holon_actors.persistence.cron_checks import check_cron, check_zone  # noqa: PLC0415  # slow

    check_id("remind(name)", name)
    times = check_cron("remind", cron, check_zone("remind", tz))
    data = values.dump_command(message)
    return NewReminder(data, None, None, PARKED_S, [times.expression, times.tz])


@dataclass(slots=True, eq=False, repr=False)
class Effects:
    """The effects since a checkpoint. `name_of` returns the name under which an engine has a
    flow.
    """

    entity: Name
    _rng: random.Random
    _name_of: Callable[[object], str | None]
    is_of_entity: bool  # The recipients get an `EntityRef` as the sender.
    messages: list[NewMessage] = field(default_factory=list)
    calls: list[NewCall] = field(default_factory=list)
    events: list[bytes] = field(default_factory=list)
    rows: list[NewRow] = field(default_factory=list)  # These are for the user's tables.
    seeds: Seeds | None = None  # The turn of an ask has none, and draws random bytes.
    size: int = 0  # The bytes of all effects.

    def use_seeds(self, seeds: Seeds | None) -> None:
        """Derive the random values of further effects from some seeds, or else draw them."""
        self.seeds = seeds

    def mark(self) -> EffectsMark:
        """Return what `restore` needs."""
        return EffectsMark(
            len(self.messages), len(self.calls), len(self.events), len(self.rows), self.size
        )

    def restore(self, mark: EffectsMark) -> None:
        """Drop the effects since a mark."""
        del self.messages[mark.message_count :]
        del self.calls[mark.call_count :]
        del self.events[mark.event_count :]
        del self.rows[mark.row_count :]
        self.size = mark.size

    def send(self, to: Name, message: object, version: int, trace: list[str] | None = None) -> None:
        """Add a message for a key."""
        data = values.dump_command(message)
        self._count(len(data))
        seed = b"" if self.seeds is None else self.seeds.derive_next("send", *to)
        self.messages.append(NewMessage(to, data, version, trace, seed))

    def emit(self, event: object) -> None:
        """Add an event for the key's history."""
        data = values.dump_for_callers(event, any_class=True)
        self._count(len(data))
        self.events.append(data)

    def insert(self, row: NewRow) -> None:
        """Add a row for one of the user's tables."""
        self._count(row.size)
        self.rows.append(row)

    def make_seed(self, *purpose: str) -> bytes:
        """Return bytes that no other job or reminder has. See `rows.seeds`."""
        if self.seeds is None:
            return self._rng.randbytes(SEED_BYTES)
        return self.seeds.derive_next(*purpose)

    def submit(
        self,
        flow: Any,
        data: Any,
        job_id: str | None,
        options: SubmitOptions,
        then: object,
        *,
        notify: bool,
    ) -> str:
        """Add a job, and return its id. `then` is None, or a message with a blank update."""
        # Imported here, as most stored actors submit no job.
        from holon_actors.persistence.rows import JobSpan  # noqa: PLC0415
        from holon_actors.persistence.submits import new_jobs  # noqa: PLC0415

        _, flow_name = new_jobs.flow_and_name(flow, self._name_of(flow))
        new_jobs.check_flow_name("submit(flow)", flow_name)
        if job_id is None:
            job_id = self.make_seed("submit", flow_name).hex()
        if self.seeds is None:
            nonce = self._rng.randbytes(SEED_BYTES)
        else:
            nonce = self.seeds.derive("job", flow_name, job_id)
        job = new_jobs.new_job(job_id, nonce, flow, data, name=self._name_of(flow))
        then_data = None if then is None else values.dump_command(then)
        self._count(len(job.given.value) + len(then_data or b""))
        options.apply_to(job.head)
        notifies = notify or then is not None
        job.head.note_submitting_key(self.entity, self.entity.job_tag, notifies=notifies)
        if notifies and job.head.span is not None and job.given.trace is not None:
            state, baggage = job.given.trace[1:3]
            job.head.span = [*JobSpan.of(job.head.span)._replace(state=state, baggage=baggage)]
        call = NewCall(
            "submit",
            job_id,
            job,
            is_plain=then is None and options == new_jobs.SubmitOptions(),
            times=[options.timeout_s, options.delay_s, options.start_at],
            then=then_data,
            is_typed=values.is_validated(job.given.value),
        )
        self.calls.append(call)
        return job_id

    def cancel_job(self, job_id: str) -> None:
        """Add the cancel of a job."""
        self._count(0)
        self.calls.append(NewCall("cancel", job_id))

    def send_event(self, job_id: str, name: str, value: object) -> None:
        """Add an event for a job."""
        data = values.dump_command(value, any_class=True)
        self._count(len(data))
        self.calls.append(NewCall("event", job_id, event_name=name, data=data))

    def silence_jobs(self) -> None:
        """Drop the `then` of the submits so far, for a `delete`."""
        for index, call in enumerate(self.calls):
            if call.job is not None and call.then is not None:
                call.job.head.drop_subscriber()
                self.calls[index] = call._replace(then=None)

    def _count(self, value_bytes: int) -> None:
        size = self.size + value_bytes + _ROW_BYTES
        if size > EFFECTS_BYTES_MAX:
            raise values.ValueTooLarge(
                f"{self.entity.type} {self.entity.key!r}: the messages, jobs and events of one"
                " handler exceed 512 MB; send a name in place of the content, or send in parts"
            )
        self.size = size
