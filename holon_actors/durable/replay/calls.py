"""A call that the code of a job makes, and its position among the combinators around it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.durable.rows import JobRecord, Kind
from holon_actors.flows import Flow
from holon_actors.flows.calling.body import AsyncCall
from holon_actors.flows.durations import Rate
from holon_actors.util.loops.asyncio_private import running_loop

if TYPE_CHECKING:
    from holon_actors.durable.replay.program import Program
    from holon_actors.durable.replay.tasks import JobTask


LATE_ATTEMPT = "/retry "  # in the scope of the records that a `retry` may delete


class Limit(NamedTuple):
    """A `max_concurrency`, or a `global_concurrency`, whose `key` is the name of its flow."""

    key: Any
    size: int
    name: str  # the same on all engines; jobs wait under it in the store
    is_global: bool = False
    rate: Rate | None = None  # of a `global_rate`, whose `size` is its burst


@dataclass(slots=True, eq=False)
class Permit:
    """The right of one call of a step or a composition to run within a limit."""

    limit: Limit
    release: Callable[[], None] | None = None  # while it holds a slot
    lock: asyncio.Lock | None = None  # for the steps that share it
    is_finished: bool = False

    def free_slot(self) -> None:
        """Free the slot, if it holds one."""
        release, self.release = self.release, None
        if release is not None:
            release()


class Step(NamedTuple):
    """A flow that runs as one step."""

    name: str
    flow: Flow[Any, Any]  # without the rate limits around it
    pacing: tuple[Flow[Any, Any], ...]  # those rate limits, from the outermost
    isolation: Any  # of the composition around it, or None
    limits: tuple[Limit, ...]
    at_most_once: bool
    is_message: bool  # to an entity, or a submit: it may take effect whatever becomes of the step
    pacing_limit: Limit | None = None  # on the steps that wait in `pacing`, or for `limits`
    has_transaction: bool = False


@dataclass(slots=True)
class Key:
    """An idempotency key. The attempts of a `retry` share it, and a record may correct it."""

    text: str


class Attempts:
    """The keys and records within one call of a `retry`. Each attempt gets the same keys."""

    def __init__(self, outer: Attempts | None) -> None:
        self._outer = outer
        self._keys: dict[object, list[Key]] = {}
        self._used: dict[object, int] = {}
        self._records: dict[JobRecord, None] = {}

    def key_for(self, identity: object, new: Key) -> Key:
        """Return the key of the next call with this identity."""
        known = self._keys.setdefault(identity, [])
        at = self._used.get(identity, 0)
        self._used[identity] = at + 1
        if at == len(known):
            known.append(new if self._outer is None else self._outer.key_for(identity, new))
        return known[at]

    def start_next(self) -> None:
        """Start the next attempt."""
        self._used.clear()

    def note(self, record: JobRecord) -> None:
        """Note the record of a call that the code no longer waits for."""
        self._records[record] = None
        if self._outer is not None:
            self._outer.note(record)

    def take_records(self) -> list[JobRecord]:
        """Return the records that were noted since the last call."""
        records, self._records = self._records, {}
        return list(records)

    def forget(self, records: list[JobRecord]) -> None:
        """Forget deleted records, also in the retries around this one."""
        for record in records:
            self._records.pop(record, None)
        if self._outer is not None:
            self._outer.forget(records)


@dataclass(slots=True, eq=False)
class Watch:
    """The calls within a `timeout`, or within a branch of a `race`."""

    calls: dict[JobCall, None] = field(default_factory=dict)
    has_lost: bool = False

    def forget_discarded(self, records: Container[int]) -> None:
        """Forget the finished calls whose records are not among these numbers."""
        for call in [call for call in self.calls if call.future.done()]:
            if call.record is None or call.record.seq not in records:
                del self.calls[call]


@dataclass(slots=True, eq=False)
class Barrier:
    """Calls that were cancelled together, and whose work has not finished yet."""

    calls: dict[JobCall, None] = field(default_factory=dict)


class Position(NamedTuple):
    """Where in a job the running code is."""

    program: Program
    salt: str  # of idempotency keys: the job's nonce, or an iteration of a loop
    loop: int = 0
    scope: str = ""
    attempts: Attempts | None = None
    watches: tuple[Watch, ...] = ()
    permits: tuple[Permit, ...] = ()
    task_sets: tuple[set[object], ...] = ()  # for each loop around it, the tasks started in it
    is_shielded: bool = False  # by `flows.shield`
    late_attempt: str = ""  # a part of the scope of records, but not of idempotency keys
    is_retried: bool = False  # a `retry` is around it, also outside of a loop
    used_retries: int = 0  # see `StepInfo.used_retries`
    earlier_loops: int = 0  # how often such retries have run the loops around it before
    timed_out: tuple[list[str], ...] = ()  # see `with_unknown_outcomes`


current_position: ContextVar[Position] = ContextVar("holon_job_position")


async def run_at(position: Position, call: AsyncCall, value: Any) -> Any:
    """Run a part at a position."""
    outer = current_position.get()
    current_position.set(position)
    try:
        return await call(value)
    finally:
        if running_loop() is position.program._loop:  # else the collector closes it
            current_position.set(outer)


@dataclass(slots=True, eq=False)
class JobCall:
    """Something that the code of a job waits for. The fields match those of `JobRecord`."""

    kind: Kind
    name: str
    digest: bytes
    has_effects: bool
    position: Position
    future: asyncio.Future[Any]  # of the job's loop
    # For a step its `Step`, for a child its flow, for a wait its body, for a backoff a function
    # that returns its `RetryWait`, and for a timeout the seconds and its `Watch`. For the "loop"
    # call of a `retry`, the records to delete.
    subject: Any = None
    value: Any = None
    context: Context | None = None
    number: int = 0
    key: Key = field(default_factory=lambda: Key(""))
    record: JobRecord | None = None
    # Those around it that had not lost yet. What a `finally` block calls after a loss is wanted.
    watches: tuple[Watch, ...] = ()
    task: JobTask | None = None  # while it waits for the result
    level: int = 0  # see `JobTask`
    barriers: tuple[Barrier, ...] = ()  # that it waits for
    holds: tuple[Barrier, ...] = ()  # that wait for it
    is_withdrawn: bool = False  # the code no longer waits for it
    is_left_over: bool = False  # it was withdrawn only because the function had finished
    is_shielded: bool = False  # by `asyncio.shield`, from the end of the function

    @property
    def loop(self) -> int:
        """See `JobRecord.loop`."""
        return self.position.loop

    @property
    def scope(self) -> str:
        """See `JobRecord.scope`."""
        return self.position.scope + self.position.late_attempt

    @property
    def has_lost(self) -> bool:
        """True if a timeout around the call has expired, or another branch has won its race."""
        return any(watch.has_lost for watch in self.watches)

    @property
    def is_abandoned(self) -> bool:
        """True for a thread or a message that has lost, which is neither stopped nor awaited."""
        if self.kind != "step" or not self.has_lost:
            return False
        return bool(self.subject.is_message or not self.subject.flow.is_async)

    @property
    def is_unknown_if_interrupted(self) -> bool:
        """True for a step with `idempotent=False` that has started, or a child that is such one."""
        if self.record is None or not self.record.at_most_once:
            return False
        return self.kind == "step" or not (self.subject.meta.durable or self.subject.body.parts)

    @property
    def is_blocked(self) -> bool:
        """True while it has to wait for cancelled work."""
        return bool(self.barriers) and any(barrier.calls for barrier in self.barriers)

    def is_protected_from(self, timeout: JobCall) -> bool:
        """Return whether it is cleanup of a handler within a timeout, which then has to wait."""
        return self.level > timeout.level and (self.kind == "step" or self.position.is_shielded)

    def leave_barriers(self) -> None:
        """Note that its work has finished."""
        for barrier in self.holds:
            del barrier.calls[self]
        self.holds = ()
