"""Checks the arguments of a submit, and makes the rows of the new job.

`SubmitOptions` has the checked options. `NewJob` is a job that is not stored yet: `new_job` encodes
its input, and `NewJob.schedule` sets its times once the store's time is known.

The jobs of one flow and key form a *queue*. Jobs of one queue that are delayed until the same
datetime each get a *rank*, a number that keeps them in the order of their submits (see
`keyed_jobs`).

A job's own row is its *head*. Its *nonce* is a random value that tells it from an earlier or later
job with the same id.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from hashlib import blake2b
from typing import Any

from holon_transports import CodecError
from holon_transports.codec.stored import is_old_name

from holon_actors.errors import KeyReused
from holon_actors.flows import Flow, current_context
from holon_actors.flows.catalog import Catalog, module_of
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.flows.running import get_caller, get_origin
from holon_actors.persistence.codec import value_digest, values
from holon_actors.persistence.codec.inputs import (
    EncodedInput,
    content_digests,
    differ_in_classes,
    digest_bytes,
    encode_input,
)
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.drivers import open_driver
from holon_actors.persistence.rows import (
    Head,
    IfQueued,
    JobInput,
    JobRecord,
    JobRows,
    Name,
    child_nonce,
    expiry_key,
    keys,
    pack,
    submit_changes,
)
from holon_actors.persistence.rows.entity_layouts import KEY_TAG_PREFIX
from holon_actors.persistence.submits.variants import are_names_of_one_flow, job_name_of
from holon_actors.runtime.execution import PriorityLevel, level_of
from holon_actors.storage.store import Range, Write
from holon_actors.telemetry.application_spans import application_span
from holon_actors.trace_context import current_trace
from holon_actors.typed_values.setting_checks import (
    ID_MAX,
    check_id,
    check_one_of,
    check_text,
    require,
)

Tags = str | Iterable[str]

_IF_QUEUED = ("append", "skip", "replace")
_TAGS_MAX = 16
# The characters of one tag.
_TAG_MAX = 128
# Longer durations are cut to this, so that the sum of a job's times stays finite.
_SECONDS_MAX = 1e300
_FLOW_NAME_MAX = 1_024
# The prefix of an *origin tag*. If a job with the tag "eu" calls `flows.submit`, the new job gets
# the origin tag "holon.from:eu".
_ORIGIN = "holon.from:"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# The row of a rank is kept for this long after its due time.
_RANK_KEPT_S = 5.0

# The time of a submit is this far ahead of the store's clock only if that clock was set back.
_SET_BACK_MIN_S = 1.0


# --- the options of a submit ---


@dataclass(frozen=True, slots=True)
class SubmitOptions:
    """How a job is stored. It has a `delay_s` or a `start_at`, but not both."""

    timeout_s: float | None = None
    priority: int = 0
    delay_s: float = 0.0
    start_at: float | None = None
    key: str | None = None
    tags: list[str] | None = None
    if_queued: IfQueued = "append"

    @classmethod
    def checked(
        cls,
        where: str,
        *,
        id: str | None = None,  # noqa: A002  # the name of the option
        timeout: Duration | None = None,
        priority: PriorityLevel = 0,
        delay: Duration | datetime = 0,
        key: str | None = None,
        tags: Tags | None = None,
        if_queued: IfQueued = "append",
    ) -> SubmitOptions:
        """Return the options of the function `where`. Raises `ConfigError`."""
        if id is not None:
            check_id(f"{where}(id)", id)
        if key is not None:
            check_id(f"{where}(key)", key)
        check_one_of(f"{where}(if_queued)", if_queued, _IF_QUEUED)
        has_only_key = key is not None and id is None
        is_possible = if_queued == "append" or has_only_key
        require(f"{where}(if_queued)", if_queued, is_possible, "a key= and no id= with it")
        delay_s = 0.0
        start_at = None
        if isinstance(delay, datetime):
            start_at = timestamp_of(f"{where}(delay)", delay)
        else:
            delay_s = seconds_of(f"{where}(delay)", delay, zero=True)
        timeout_s = None
        if timeout is not None:
            timeout_s = min(seconds_of(f"{where}(timeout)", timeout), _SECONDS_MAX)
        return cls(
            timeout_s=timeout_s,
            priority=level_of(priority),
            delay_s=min(delay_s, _SECONDS_MAX),
            start_at=start_at,
            # This makes a plain `str` of a subclass, such as a member of a `StrEnum`.
            key=None if key is None else str.__str__(key),
            tags=check_tags(f"{where}(tags)", tags),
            if_queued=if_queued,
        )

    def apply_to(self, head: Head) -> None:
        """Give a new job the options that do not depend on the time."""
        head.priority = self.priority
        head.key = self.key
        head.tags = self.tags

    def delay_from(self, now: float) -> float:
        """Return the seconds from the store's time `now` until the job is due."""
        return self.delay_s if self.start_at is None else max(self.start_at - now, 0.0)


def check_flow_name(setting: str, name: str) -> None:
    """Raise `ConfigError` unless a name is short enough to be stored. Stored ones may be longer."""
    require(setting, name, len(name) <= _FLOW_NAME_MAX, f"at most {_FLOW_NAME_MAX:,} characters")


def check_tag(setting: str, text: object) -> None:
    """Raise `ConfigError` unless this is a string of 1 to 128 characters, or its origin tag."""
    longest = _TAG_MAX
    if isinstance(text, str) and is_origin_tag(text):
        longest += len(_ORIGIN)
    if isinstance(text, str) and text.removeprefix(_ORIGIN).startswith(KEY_TAG_PREFIX):
        longest += 2 * ID_MAX
    check_text(setting, text, longest)


def is_origin_tag(tag: str) -> bool:
    """Return whether a tag is one that `with_origin_tags` adds."""
    return tag.startswith(_ORIGIN)


def make_key_tag(entity_type: str, key: str) -> str:
    """Return the tag of the jobs that a key has submitted, and of their children."""
    return Name(entity_type, key).job_tag


def find_submitting_key(head: Head) -> str | None:
    """Return the type and the key that have submitted a job or its ancestor, as "Order/17"."""
    key_tags = (tag for tag in head.tags or () if tag.startswith(KEY_TAG_PREFIX))
    return next((tag.removeprefix(KEY_TAG_PREFIX) for tag in key_tags), None)


def is_own_tag(tag: str) -> bool:
    """Return whether Holon has added a tag."""
    return tag.startswith((_ORIGIN, KEY_TAG_PREFIX))


def with_origin_tags(tags: list[str] | None, submitter: Head) -> list[str] | None:
    """Return the tags for a job of `flows.submit`. A filter by its submitter's tags must not select
    it, so it gets them with a prefix. In a chain of such jobs, the earliest ones are kept.
    """
    submitter_tags = submitter.tags or []
    origins = [*filter(is_origin_tag, submitter_tags)]
    origins += [_ORIGIN + tag for tag in submitter_tags if not is_origin_tag(tag)]
    earliest = [*dict.fromkeys(origins)][: 2 * _TAGS_MAX]
    all_tags = [*(tags or ()), *earliest]
    return list(dict.fromkeys(all_tags)) or None


def check_tags(setting: str, tags: Any) -> list[str] | None:
    """Return each tag once, or None if there is none. Raises `ConfigError`."""
    if tags is None:
        return None
    listed = [tags] if isinstance(tags, str) else tags
    is_list = isinstance(listed, Iterable) and not isinstance(listed, Mapping | bytes)
    require(setting, tags, is_list, "a list of strings")
    distinct: dict[str, None] = {}
    for tag in listed:
        check_tag(setting, tag)
        distinct[str.__str__(tag)] = None
        if len(distinct) > _TAGS_MAX:
            require(setting, [*distinct], False, f"at most {_TAGS_MAX} tags")
    if not distinct:
        return None
    # A set has no order of its own, so its tags are sorted.
    return sorted(distinct) if isinstance(listed, set | frozenset) else [*distinct]


# --- the rows of a new job ---


def timestamp_of(setting: str, time: Any) -> float:
    """Return the seconds since 1970. Raises `ConfigError` unless the time has a time zone."""
    is_aware = isinstance(time, datetime) and time.utcoffset() is not None
    require(setting, time, is_aware, "a datetime with a time zone, such as datetime.now(UTC)")
    seconds: float = (time - _EPOCH).total_seconds()
    return seconds


class NewJob(JobRows):
    """A job that is not stored yet."""

    def __init__(self, head: Head, given: JobInput, rank: int | None = None) -> None:
        super().__init__(head)
        # The input, with the context and the trace of the submit.
        self.given = given
        head.module = given.module
        # The job's position among those of its queue that are delayed until the same datetime.
        self.rank = rank
        # If this is set, it commits the write of the submit in place of the connection. It also
        # gets the `Head` of the job that the submit will return.
        self.writer: Callable[[Head, Write], Awaitable[bool]] | None = None
        # The records that the job starts with, if it is a fork of another job.
        self.further_rows: Sequence[tuple[bytes, bytes]] = ()
        self.set_input(given.packed())

    def attempt(self) -> NewJob:
        """Return a copy, for one attempt to store the job."""
        job = NewJob(replace(self.head), self.given, self.rank)
        job._rows.update(self.further_rows)
        return job

    def commit(self, connection: StoreConnection, head: Head, write: Write) -> Awaitable[bool]:
        """Commit a write for this submit. `head` is the job that the submit then returns."""
        return connection.write(write) if self.writer is None else self.writer(head, write)

    def schedule(self, now: float, *, delay_s: float = 0.0, timeout_s: float | None = None) -> None:
        """Set the job's times. Its timeout counts from the end of its delay."""
        submit_changes.schedule(self.head, now, delay_s, timeout_s)

    def schedule_as(
        self,
        options: SubmitOptions,
        now: float,
        connection: StoreConnection,
        *,
        elapsed_s: float = 0.0,
    ) -> None:
        """Set the job's times for a submit. A duration is never too short, even if clocks drift.

        `now` is the time of the submit. If that was stored earlier, `elapsed_s` have passed since.
        """
        clock_now = self._start_of_durations(now, connection)
        if options.delay_from(clock_now):
            now = clock_now
        delay_s = self.ranked_delay(options, now, self)
        # Without a key, `now` is only an estimate of the store's time, and may be too early.
        if options.delay_s and self.head.key is None:
            delay_s = max(connection.due_in(delay_s - elapsed_s) - now, delay_s)
        self.schedule(now, delay_s=delay_s, timeout_s=options.timeout_s)
        self.correct_deadline(connection)

    def correct_deadline(self, connection: StoreConnection) -> None:
        """Count the timeout of a scheduled job from the store's clock, if that was set back."""
        head = self.head
        if head.deadline is not None:
            head.deadline -= head.created_at - self._start_of_durations(head.created_at, connection)

    def _start_of_durations(self, submitted_at: float, connection: StoreConnection) -> float:
        """Return the time from which the job's delay and timeout count.

        The times of a process's submits keep their order, so they stay ahead of a clock that was
        set back. A job with a key keeps such a time, because its turn and `if_queued` depend on it.
        """
        clock_now = connection.in_seconds(0)
        is_set_back = submitted_at > clock_now + _SET_BACK_MIN_S
        return clock_now if is_set_back and self.head.key is None else submitted_at

    def ranked_delay(self, options: SubmitOptions, now: float, rows: JobRows) -> float:
        """Return the delay of this submit, and record its rank in `rows`. Jobs of one key with
        equal due times would be ordered by id, so each rank adds two microseconds.
        """
        if options.start_at is None or self.rank is None:
            return options.delay_from(now)
        delay_s = max(options.start_at + self.rank * keys.TICK_S - now, 0.0)
        if delay_s:
            prefix = self.last_rank_at(options.start_at).start
            rows.put(prefix + keys.number(self.rank) + self.head.nonce, pack(self.rank))
        return delay_s

    def last_rank_at(self, due: float) -> Range:
        """Return the range of the last rank in the job's queue for a due time.

        A rank is stored as an expiry row, which tells engines to delete another row at some time.
        That other row does not exist. In this form, engines of any release clean up the rank.
        """
        queue = blake2b(pack(self.head.queue), digest_size=8).digest()
        prefix = expiry_key(keys.RANKS + queue, due + _RANK_KEPT_S)
        return Range(prefix, keys.after(prefix), 1, reverse=True)

    def is_same_as(self, other: Head) -> bool:
        """Return whether a stored job has the same flow, key and input."""
        head = self.head
        if differ_in_classes(head.digests, other.digests) or self._has_other_classes(other):
            return False
        has_same_bytes = digest_bytes(self.given.value) == other.digests
        has_same_input = has_same_bytes or self._has_input(content_digests(other.digests))
        has_same_flow = are_names_of_one_flow(other.flow, head.flow)
        # The job of a consumed record may have been stored before its flow had a limit by key.
        has_same_key = other.key == head.key or head.group is not None
        return has_same_input and has_same_flow and has_same_key

    def check_same_as(self, other: Head) -> None:
        """Raise `KeyReused` unless a job with this one's id is the same."""
        if not self.is_same_as(other):
            error = KeyReused(other.id)
            error.args = (f"the job id {other.id!r} is used for another flow, key or input",)
            raise error

    def _has_input(self, other_digests: list[bytes]) -> bool:
        """Return whether the digests of a stored job are those of this job's input.

        A submit by name has only one digest: that of its input as plain values, with the fields
        that have their defaults. So if one job may be of that kind, this tries the other's form.
        """
        if not set(other_digests).isdisjoint(self.head.digests):
            return True
        is_by_name = self.head.any_version
        with suppress(CodecError):
            if is_by_name and self.head.input_classes:
                return value_digest(values.load(self.given.value)) in other_digests
            if not is_by_name and len(other_digests) == 1:
                return value_digest(values.load_plain(self.given.value)) in other_digests
        return False

    def _has_other_classes(self, other: Head) -> bool:
        """Return whether this input has a class in place of one that a stored job's input has.

        A digest cannot tell if either job was submitted by name, or if a union has changed.
        """
        submitted = set(self.head.input_classes or ())
        stored = set(other.input_classes or ())
        if submitted <= stored or stored <= submitted:
            return False
        classes = values.find_stored_classes(self.given.value)
        return not all(is_old_name(name, classes) for name in stored - submitted)


def new_job(
    job_id: str,
    nonce: bytes,
    target: Any,
    data: Any,
    *,
    name: str | None = None,
    is_valid: bool = False,
    has_id: bool = True,
) -> NewJob:
    """Return a job for a flow, a function, or the name of a flow. It has the context, the trace and
    the caller of the running code. `name` replaces that of the flow, and `is_valid` means that
    `data` has been validated. `has_id` is false if `job_id` is random. Call `schedule` before the
    job is written.

    Raises `FlowInputError`, `CodecError`, `NameNeeded` and `ConfigError`.
    """
    flow, name = flow_and_name(target, name)
    driver = open_driver()
    if driver is not None:
        driver.note_input(nonce, data)
    is_encoded = type(data) is EncodedInput
    encoded = data if is_encoded else encode_input(flow, data, is_valid=is_valid, has_id=has_id)
    head = Head(
        id=job_id,
        nonce=nonce,
        flow=name,
        version=None if flow is None else flow.meta.version,
        any_version=flow is None,
        digests=encoded.digests,
        created_at=0.0,
        input_classes=encoded.classes,
    )
    module = None if flow is None else module_of(flow)
    return _of_this_call(head, encoded.data, module)


def flow_and_name(target: Any, name: str | None) -> tuple[Flow[Any, Any] | None, str]:
    """Return the flow of a job, or None if it is given by name, and its name in the store."""
    is_name = isinstance(target, str) and bool(target)
    require("submit(flow)", target, is_name or callable(target), "a flow or the name of one")
    if is_name:
        return None, target
    flow = target if isinstance(target, Flow) else Catalog().add(name, target).flow
    if name is None:
        name = job_name_of(flow)
        if name in (flow.body.kind, "<lambda>"):
            Catalog([flow])  # raises `NameNeeded`
    check_can_be_job(flow)
    return flow, name


def _of_this_call(head: Head, value: bytes, module: str | None) -> NewJob:
    """Return a job with the context, the trace and the caller of the running code."""
    context = current_context()
    trace = application_span(or_shown=True) or current_trace.get()
    submit_changes.note_submitter(head, get_caller(), trace)
    stored_context = values.dump(dict(context), any_class=True) if context else None
    trace_parts = None if trace is None else trace._parts()
    job_input = JobInput(value, stored_context, trace_parts, module)
    return NewJob(head, job_input)


def child_job(parent: Head, job_id: str, flow: Flow[Any, Any], value: Any, now: float) -> NewJob:
    """Return a child job. Raises `CodecError`."""
    job = new_job(job_id, child_nonce(parent, job_id), flow, value, is_valid=True)
    job.given.record = get_origin().record
    submit_changes.make_child(job.head, parent)
    job.schedule(now)
    return job


def cancelled_child(parent: Head, record: JobRecord, now: float, retention_s: float) -> NewJob:
    """Return a finished job for a child that was cancelled before it was stored."""
    assert record.child is not None
    head = Head(
        id=record.child,
        nonce=child_nonce(parent, record.child),
        flow=record.name,
        version=None,
        any_version=True,
        digests=[record.digest],
        created_at=now,
        stopping="cancelled",
    )
    job = NewJob(head, JobInput(values.dump(None)))
    submit_changes.make_child(job.head, parent)
    job.finish_stopped((), now, retention_s)
    return job


def check_can_be_job(flow: Flow[Any, Any]) -> None:
    """Raise `ConfigError` for a flow that cannot run as a job, such as a generator."""
    from holon_actors.durable import compiled  # noqa: PLC0415  # Most stored actors submit no flow.

    compiled(flow)
