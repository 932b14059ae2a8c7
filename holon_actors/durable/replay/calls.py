"""A call that the code of a job makes, and its position among the combinators around it.

A `JobCall` is one thing that the code waits for: a step, a child job, a sleep, an event, or the
bookkeeping of a combinator. Its `Position` is kept in a context variable, and each combinator adds
to it what the calls within need:

- The *scope* names the branch or item, so that equal calls in different branches get their own
  records.
- The *salt* goes into idempotency keys, so that these differ between jobs and iterations.
- A `Watch` collects the calls within a `timeout` or a branch of a `race`, which may *lose*.
- A `Permit` is shared by the steps of a composition that has a limit.

A call is *withdrawn* when the code stops waiting for it, as after a cancellation. Its work may
still be running then, so it joins a `Barrier`, and later calls wait until the barrier is empty. The
*level* of a call is the number of `except` blocks, `finally` blocks and shields around it (see
`tasks`). A call above level 0 is *cleanup*.

Each call has a *record* in the store. A *replay* runs the job's code again, and answers its calls
from these records. The *digest* of a call is a hash of its input, and a job's *nonce* is random
bytes that tell it from other jobs with the same id.

A `retry` is *long* once it has made more attempts than keep their records (see `retries`). Those
further attempts are *late*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Hashable, Mapping
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from holon_actors.flows import Flow
from holon_actors.flows.calling.body import AsyncCall
from holon_actors.flows.durations import Rate
from holon_actors.flows.meta import Isolation
from holon_actors.persistence.rows import JobRecord, Kind
from holon_actors.util.loops.asyncio_private import running_loop

if TYPE_CHECKING:
    from holon_actors.durable.replay.open_steps import OpenStep
    from holon_actors.durable.replay.program import Program
    from holon_actors.durable.replay.tasks import JobTask
    from holon_actors.flows.combinators.waiting import EventBody, SleepBody
    from holon_actors.flows.retrying import RetryWait


# This text is in the scope of each record that a long `retry` may delete: see `retries`.
LATE_ATTEMPT = "/retry "
# This text is in the scope of each inner call of an open step: see `open_steps`.
IN_OPEN_STEP = "/open step "

ABSENT: Any = None  # Stands for the program and the future in a call that no code waits for.


class Limit(NamedTuple):
    """A `max_concurrency`, `global_concurrency` or `global_rate`. Limits with the same `key` share
    their slots.
    """

    key: Hashable
    size: int
    name: str  # The name is the same on all engines. Jobs wait under it in the store.
    is_global: bool = False
    rate: Rate | None = None  # Only a `global_rate` has one. Its `size` is then the burst.
    step_name: str = ""  # Only a global limit has one. Its rows in the store go by it.


@dataclass(slots=True, eq=False)
class Permit:
    """The right of one call of a step or a composition to run within a limit."""

    limit: Limit
    release: Callable[[], None] | None = None  # Frees the slot. None while the permit holds none.
    # Lets only one of the steps that share the permit acquire its slot.
    lock: asyncio.Lock | None = None
    is_finished: bool = False

    def free_slot(self) -> None:
        """Free the slot, if it holds one."""
        release, self.release = self.release, None
        if release is not None:
            release()


class Step(NamedTuple):
    """A flow that runs as one step."""

    name: str
    flow: Flow[Any, Any]  # The flow within `pacing`.
    # The `rate_limit` and `throttle` around it, outermost first.
    pacing: tuple[Flow[Any, Any], ...]
    isolation: Isolation | None  # The isolation that it inherits from a composition.
    limits: tuple[Limit, ...]
    at_most_once: bool
    # True for a send to an entity or a submit, which may take effect even if it is cancelled.
    is_message: bool
    # Limits how many steps wait within `pacing`, or after that for `limits`.
    pacing_limit: Limit | None = None
    has_transaction: bool = False


@dataclass(slots=True)
class Key:
    """An idempotency key, which the attempts of a `retry` share. When a replay matches the call
    with a record, the key in that record replaces `text`.
    """

    text: str


class Attempts:
    """The keys and records within one call of a `retry`. Each attempt gets the same keys."""

    def __init__(self, outer: Attempts | None) -> None:
        self._outer = outer
        # The keys in the order of their calls, by the identity of the call: its kind, scope, name
        # and digest.
        self._keys: dict[object, list[Key]] = {}
        self._used: dict[object, int] = {}  # How many of these keys the current attempt has used.
        self._records: dict[JobRecord, None] = {}  # See `note`.

    def key_for(self, identity: object, new: Key) -> Key:
        """Return the key of the next call with this identity."""
        keys = self._keys.setdefault(identity, [])
        index = self._used.get(identity, 0)
        self._used[identity] = index + 1
        if index == len(keys):  # No earlier attempt has made this call.
            if self._outer is not None:
                new = self._outer.key_for(identity, new)
            keys.append(new)
        return keys[index]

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
    salt: str  # The job's nonce, or a string that identifies the iteration of a loop.
    # The number of the record of the innermost loop, or 0.
    loop: int = 0
    scope: str = ""
    attempts: Attempts | None = None  # The attempts of the innermost `retry` in the current loop.
    watches: tuple[Watch, ...] = ()
    permits: tuple[Permit, ...] = ()
    # For each loop around the code, the unfinished tasks and timers that were started in it.
    task_sets: tuple[set[object], ...] = ()
    is_shielded: bool = False  # True within `flows.shield`.
    # Names the attempt of a long `retry` (see `retries`). It is added to the scope of records, but
    # does not go into idempotency keys.
    late_attempt: str = ""
    is_retried: bool = False  # True within a `retry`, even one outside of the innermost loop.
    used_retries: int = 0  # see `StepInfo.used_retries`
    # How often the loops around the code have been started before, by earlier attempts of a
    # `retry`.
    earlier_loops: int = 0
    # One list for each `retries.with_unknown_outcomes` around the code. It collects the names of
    # the steps with `idempotent=False` that a time limit has interrupted.
    timed_out: tuple[list[str], ...] = ()
    question: bytes | None = None  # see `JobRecord.question`
    opens: OpenStep | None = None  # Set for the call of an open step itself: see `open_steps`.
    open_step: OpenStep | None = None  # Set for its inner calls.
    # The records of an inline function that its calls take in order, whatever their inputs are.
    earlier_calls: list[JobRecord] | None = None


current_position: ContextVar[Position] = ContextVar("holon_job_position")


async def run_at(position: Position, call: AsyncCall, value: Any) -> Any:
    """Await `call(value)`, a part of a combinator, with `position` as the current position."""
    outer = current_position.get()
    current_position.set(position)
    try:
        return await call(value)
    finally:
        # If the job's event loop is not the running one, the garbage collector is closing this
        # coroutine. The context is then that of other code, and must not be changed.
        if running_loop() is position.program._loop:
            current_position.set(outer)


@dataclass(slots=True, eq=False)
class JobCall:
    """Something that the code of a job waits for. Each kind of call has a subclass.

    The fields match those of `JobRecord`.
    """

    kind: ClassVar[Kind]
    name: str
    digest: bytes = b""
    has_effects: bool = False
    position: Position = field(default_factory=current_position.get)
    # The future belongs to the job's own event loop. `Program.request` creates it.
    future: asyncio.Future[Any] = ABSENT
    # The input of a step or a child, the result to store for a loop or a backoff, or the event that
    # a wait has received.
    value: Any = None
    context: Context | None = None  # The context variables for a step or a child.
    number: int = 0  # Counts the calls with the same kind, scope, name and digest.
    key: Key = field(default_factory=lambda: Key(""))
    record: JobRecord | None = None
    # The watches around the call that had not lost when it was made. What a `finally` block calls
    # after a loss is still wanted.
    watches: tuple[Watch, ...] = ()
    task: JobTask | None = None  # The calling task, while it waits for the result.
    level: int = 0  # see `JobTask`
    barriers: tuple[Barrier, ...] = ()  # The barriers that must be empty before this call starts.
    holds: tuple[Barrier, ...] = ()  # The barriers that this call is in.
    is_withdrawn: bool = False  # the code no longer waits for it
    # True if it was withdrawn only because the job's function had finished.
    is_left_over: bool = False
    # True if `asyncio.shield` protects it from the end of the job's function.
    is_shielded: bool = False
    # For an ask or a send: the names of the class of its message, see `message_names`.
    message_class: list[str] | None = None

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
        """True if the job neither stops the call's work nor waits for it: see `StepCall`."""
        return False

    @property
    def is_unknown_if_interrupted(self) -> bool:
        """True for a step with `idempotent=False` that has started, and for a child job that
        consists of only such a step.
        """
        if self.record is None or not self.record.at_most_once:
            return False
        if isinstance(self, ChildCall):
            return not self.flow.meta.durable and not self.flow.body.parts
        return True

    @property
    def is_blocked(self) -> bool:
        """True while it has to wait for cancelled work."""
        return bool(self.barriers) and any(barrier.calls for barrier in self.barriers)

    def is_protected_from(self, timeout: JobCall) -> bool:
        """Return whether the call is cleanup within `timeout`, whose expiry then has to wait for
        it.
        """
        if self.level <= timeout.level:
            return False
        return isinstance(self, StepCall) or self.position.is_shielded

    def leave_barriers(self) -> None:
        """Note that its work has finished."""
        for barrier in self.holds:
            del barrier.calls[self]
        self.holds = ()


@dataclass(slots=True, eq=False, kw_only=True)
class StepCall(JobCall):
    """The call of a step."""

    kind: ClassVar[Kind] = "step"
    step: Step

    @property
    def is_abandoned(self) -> bool:
        """True for a step that `has_lost`, and is a sync function or sends a message. The job
        neither stops such a step nor waits for it.
        """
        return self.has_lost and (self.step.is_message or not self.step.flow.is_async)


@dataclass(slots=True, eq=False, kw_only=True)
class ChildCall(JobCall):
    """The call of a child job."""

    kind: ClassVar[Kind] = "child"
    flow: Flow[Any, Any]


class SleepTimes(NamedTuple):
    """Stands in for the body of a sleep. It has the time to wait, and the length that the code has
    asked for, which differ for a sleep in `matching.AddedSleeps`.
    """

    seconds: float | None
    until: float | None
    length: float | None


@dataclass(slots=True, eq=False, kw_only=True)
class SleepCall(JobCall):
    """A `flows.sleep`, or a timer of the job's event loop."""

    kind: ClassVar[Kind] = "sleep"
    sleep: SleepBody | SleepTimes


@dataclass(slots=True, eq=False, kw_only=True)
class EventCall(JobCall):
    """The wait for an event."""

    kind: ClassVar[Kind] = "event"
    wait: EventBody


class BackoffPlan(NamedTuple):
    """What follows a failed attempt."""

    error: Exception
    # Returns the wait before the next attempt. It is called when the backoff starts, and so not
    # again in a replay.
    wait: Callable[[float], RetryWait]


@dataclass(slots=True, eq=False, kw_only=True)
class BackoffCall(JobCall):
    """The wait between two attempts of a `retry`."""

    kind: ClassVar[Kind] = "backoff"
    plan: BackoffPlan


@dataclass(slots=True, eq=False, kw_only=True)
class TimeoutCall(JobCall):
    """The timer of a `timeout`."""

    kind: ClassVar[Kind] = "timeout"
    limit_s: float
    watch: Watch


@dataclass(slots=True, eq=False, kw_only=True)
class LoopCall(JobCall):
    """A checkpoint of a loop or of a long `retry`. It has no work, but changes records."""

    kind: ClassVar[Kind] = "loop"
    # For a `retry`: the records to delete, each with the one that takes over its count of starts.
    dropped: Mapping[JobRecord, JobRecord | None] = field(default_factory=dict)
