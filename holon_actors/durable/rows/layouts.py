"""What the rows of a store hold, in format 1. The row of a job with a key or tags has format 2,
so that 0.2.0 leaves it alone. That of a job which 0.3.0 cannot replay has format 3.

A row is a MessagePack list: the format number, then the fields of its class in order. New fields
go at the end and have a default, as an older engine ignores and drops them. The values of users are
bytes within it, see `codec.values`.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from operator import attrgetter
from typing import Any, ClassVar, Literal, Self

import msgpack

from holon_actors.errors import ConfigError
from holon_actors.jobs import JobStatus
from holon_actors.storage.store import FORMAT

Kind = Literal["step", "sleep", "backoff", "timeout", "event", "child", "loop", "stop"]

HOLON_VERSION = "holon"  # in `Lease.capabilities`; an engine of 0.2.0 has none

_KEYED_FORMAT = 2
_NEWEST_FORMAT = 3
_DAMAGED = "the store has a damaged row: restore it from a backup"
_DROPPED_NAMES_MAX = 32
_PACKER_BYTES = 4_096

_idle_packers: list[msgpack.Packer] = []  # making one costs more than packing a small row


def pack(*values: Any, format_number: int = FORMAT) -> bytes:
    """Return plain values as the value of a row."""
    return _packed((format_number, *values))


def _packed(items: tuple[Any, ...]) -> bytes:
    try:
        packer = _idle_packers.pop()
    except IndexError:
        packer = msgpack.Packer(unicode_errors="surrogatepass", buf_size=_PACKER_BYTES)
    packed: bytes = packer.pack(items)
    if len(packed) <= _PACKER_BYTES:  # or its buffer has grown
        _idle_packers.append(packer)
    return packed


def unpack(data: bytes) -> list[Any]:
    """Return the values of a row. Raises `ConfigError` if it is damaged or has a newer format."""
    values: list[Any]
    try:
        number, *values = msgpack.unpackb(data, unicode_errors="surrogatepass")
        is_newer = number > _NEWEST_FORMAT
    except (ValueError, TypeError) as error:
        raise ConfigError(_DAMAGED) from error
    if is_newer:
        raise ConfigError(
            f"the store has a row of format {number}, and this version of Holon reads format"
            f" {_NEWEST_FORMAT}: upgrade Holon"
        )
    return values


class Layout:
    """Base class of the dataclasses that are stored as a row."""

    __slots__ = ()
    _values: ClassVar[Any] = None

    def __init_subclass__(cls) -> None:
        cls._values = None  # that of a base class would leave out the fields of this one

    def packed(self, format_number: int = FORMAT) -> bytes:
        """Return the value of the row."""
        cls: Any = type(self)
        if cls._values is None:
            cls._values = attrgetter(*(each.name for each in fields(cls) if each.init))
        return _packed((format_number, *cls._values(self)))

    @classmethod
    def of(cls, data: bytes) -> Self:
        """Return what the value of a row holds."""
        stored = vars(cls)["__match_args__"]  # the parameters of a dataclass
        try:
            return cls(*unpack(data)[: len(stored)])
        except TypeError as error:
            raise ConfigError(_DAMAGED) from error


@dataclass(slots=True)
class Head(Layout):
    """The state of a job. Every write of the job's rows is guarded by this row. Times are by the
    store's clock.
    """

    id: str
    nonce: bytes  # distinguishes the job from others that had its id, or will have it
    flow: str
    version: str | None
    any_version: bool  # it was submitted by name, and has not run yet
    digests: list[bytes]  # of its input: as submitted, and as validated
    created_at: float
    priority: int = 0
    timeout_s: float | None = None
    deadline: float | None = None
    parent: list[Any] | None = None  # id and nonce
    status: JobStatus = "queued"
    owner: str | None = None  # the engine that has it in memory
    ready_at: float | None = None  # since when it is in the queue
    wake_at: float | None = None  # when it returns to the queue, unless a message comes first
    has_started: bool = False  # or is only claimed; see `life_cycle`
    has_crashed: bool = False  # its last owner has not released it
    is_forced: bool = False  # a change of its flow is accepted
    stopping: str | None = None  # "cancelled" or "timeout"
    steps_done: int = 0
    retries: int = 0  # steps that ran again because they were interrupted
    stopped_at: float | None = None  # when it finished or paused
    expires_at: float | None = None
    error: str = ""  # why it has failed or paused
    pause_reason: str | None = None
    step: str | None = None  # at which it has failed or paused
    step_seq: int | None = None  # the record of that step
    caller: str | None = None
    # A job that an entity has started: where its updates go.
    subscriber: list[Any] | None = None
    root: bytes | None = None  # the nonce of its topmost ancestor
    has_children: bool = False
    may_skip_cleanup: bool = False  # it was cancelled while it was paused
    # The records from whose failures it has not recovered, if there are more than `step_seq`, and
    # those whose errors it was handling when its cleanup failed.
    failed_seqs: list[int] | None = None
    replaced_seqs: list[int] | None = None
    last_owner: str | None = None  # of a terminated job; it may still have the job in memory
    held_by: str | None = None  # the name of the limit that it waits for in the store
    crashes: int = 0  # of its owners, since its code last got past the point of a crash
    code_crashes: int = 0  # those in a row while its code ran; written before the code runs
    key: str | None = None
    held_at: float | None = None  # when it last entered the wait list of a limit
    held_rank: int | None = None  # see `StartOrder.rank`
    due_at: float | None = None  # its position in the queue of its key
    has_place: bool = False  # in that queue
    shared_places: list[str] | None = None  # the flows of its ancestors
    is_unique: bool = False  # it was submitted with `if_queued`
    span: list[Any] | None = None  # a `JobSpan`, if the job belongs to a trace
    tags: list[str] | None = None
    starts_again: bool = False  # it has failed and was resumed, and has not started since
    deletes_descendants: bool = False  # it is being deleted by a caller, and not for its expiry
    started_at: float | None = None  # when its code first ran
    small_input: bytes | None = None  # a copy of its input row until its claim, which saves a read
    is_only_claimed: bool = False
    last_start_at: float | None = None  # which counts for `key_rate`
    needs_0_4: bool = False  # an engine of 0.3.0 could not replay it
    accepted_module: str | None = None  # `force` has let the flow of this other module run it
    input_classes: list[str] | None = None  # see `EncodedInput`
    paused_child: str | None = field(default=None, init=False)  # not stored: a reader looks it up

    def packed(self, format_number: int = FORMAT) -> bytes:
        """Return the value of the row."""
        if self.needs_0_4:
            return Layout.packed(self, _NEWEST_FORMAT)
        is_plain = self.key is None and self.tags is None
        return Layout.packed(self, format_number if is_plain else _KEYED_FORMAT)

    @property
    def is_being_deleted(self) -> bool:
        """True once some rows of the job may be gone."""
        return self.expires_at == 0

    @property
    def needs_place(self) -> bool:
        """True if it may start only when the queue of its key admits it."""
        if self.key is None or self.has_place:
            return False
        return self.flow not in (self.shared_places or ())

    @property
    def places_for_children(self) -> list[str]:
        """The `shared_places` of its children."""
        return sorted({self.flow, *(self.shared_places or ())})

    @property
    def queue(self) -> tuple[str, str] | None:
        """What the job shares its turns with: those of its flow and key, or all without a key."""
        return None if self.key is None else (self.flow, self.key)

    @property
    def tree(self) -> bytes:
        """What the job has in common with its ancestors and descendants."""
        return self.root or (self.parent[1] if self.parent else self.nonce)


@dataclass(slots=True)
class JobInput(Layout):
    """What a job was submitted with."""

    value: bytes
    context: bytes | None = None
    trace: list[str] | None = None  # traceparent, tracestate and baggage
    module: str | None = None  # of its flow, unless it was submitted by name


@dataclass(slots=True, eq=False)
class JobRecord(Layout):
    """A step, a wait or a child of a job. `seq` and `order` are numbers of one sequence, so they
    show what had finished before something else started.
    """

    seq: int
    kind: Kind
    name: str
    digest: bytes  # of its input
    loop: int  # the record of the loop whose current iteration it belongs to, or 0
    scope: str  # the branch or item of a combinator
    number: int  # of the calls with the same name and input in its scope
    key: str  # the idempotency key
    has_effects: bool
    at_most_once: bool
    started_at: float
    status: str = "running"  # or "waiting", "interrupted", "cancelled", "done", "failed"
    attempts: int = 0
    crashes: int = 0
    may_have_run: bool = False  # an attempt has started, and its outcome is not known
    finished_at: float | None = None
    order: int | None = None  # when the code received the result; None if it has not
    is_inserted: bool = False  # it received the result before some with an earlier `order`
    is_exempt: bool = False  # the code need not request it again
    due: float | None = None
    child: str | None = None  # the id of the child job
    error: str = ""
    is_large: bool = False  # `inline` is empty, and the result has a row of its own
    inline: bytes = b""  # the result, or the error; for a sleep its length, from its start on
    is_cleanup: bool = False  # it was called in a handler or under `flows.shield`
    is_stopping: bool = False  # it is cancelled, and what follows has to wait for its outcome
    failed_in_cleanup: bool = False  # a child job, see `Outcome`
    resume_with_force: bool | None = None  # not None: its child is resumed when it is called again
    # The engine that gave the code this result deferred cancellations, which 0.2.0 does not.
    protects_cleanup: bool = False
    size: int = 0  # of a large result in bytes; 0 if an engine of 0.2.0 has written the record
    dropped_attempts: int = 0  # later ones with its key, whose records a `retry` has deleted
    last_number: int = 0  # of the job's sequence, when it replaced the records of such attempts
    # Of the backoff of a `retry`. By key, the starts in deleted records that no other one counts.
    dropped_starts: dict[str, int] | None = None
    exhaustion: list[Any] | None = None  # an `Exhaustion`, if that has led to the job's failure
    uncounted: int = 0  # the failures before a `resume`, which use up none of the attempts
    has_receipt: bool = False  # it is a step with `transaction=`
    event_name: str = ""  # of the event that a wait has taken
    event_row: list[Any] | None = None  # its time and the end of its key, unless it is unread again
    is_idempotent_loop: bool = False  # the records of its finished iterations were `may_repeat`
    dropped_names: list[str] | None = None  # of the first steps in those iterations
    rerun_at: float | None = None  # the start of its last attempt, unless that is the first
    data: bytes = field(default=b"", init=False)  # the result, wherever it is stored

    @classmethod
    def without_call(cls, *, seq: int, kind: Kind, name: str, at: float) -> JobRecord:
        """Return a finished record that no call of the job's code will match."""
        return cls(
            seq=seq,
            kind=kind,
            name=name,
            digest=b"",
            loop=0,
            scope="",
            number=0,
            key="",
            has_effects=False,
            at_most_once=False,
            started_at=at,
            status="done",
        )

    def note_dropped(self, inner: JobRecord) -> None:
        """Keep what `fork` needs of a record of this loop's finished iteration."""
        self.is_idempotent_loop &= inner.may_repeat
        names = self.dropped_names = self.dropped_names or []
        for name in inner.dropped_names or (inner.name,):
            if name not in names and len(names) < _DROPPED_NAMES_MAX:
                names.append(name)

    @property
    def has_result(self) -> bool:
        """True if the step has returned or raised."""
        return self.status in ("done", "failed")

    @property
    def may_repeat(self) -> bool:
        """True if it is known to stand for no step with `idempotent=False`."""
        if self.kind == "loop" and self.has_effects:
            return self.is_idempotent_loop
        return not self.at_most_once

    @property
    def has_open_child(self) -> bool:
        """True if it has a child job whose outcome is still expected."""
        is_open = self.is_stopping if self.status == "cancelled" else not self.has_result
        return self.child is not None and is_open


@dataclass(slots=True)
class Event(Layout):
    """An event in the inbox of a job."""

    name: str
    value: bytes
    sent_at: float
    error: str = ""  # why it was rejected as invalid


@dataclass(slots=True)
class Outcome(Layout):
    """The result or the error of a job."""

    is_error: bool
    data: bytes
    at: float
    in_cleanup: bool = False  # the error is that of its cleanup


@dataclass(slots=True)
class Lease(Layout):
    """An engine that is running, or has died."""

    engine: str
    started_at: float
    until: float
    lease_s: float
    process: list[Any] | None  # see `claiming.leases`
    flows: list[list[Any]]  # name and version of those that it may run, in order of registration
    labels: list[str]
    missing_labels: list[list[Any]]  # each flow that it may not run, with the labels that it lacks
    # What other parts announce, by their name: the entities that it hosts, and its schedules.
    capabilities: dict[str, Any] = field(default_factory=dict)

    @property
    def holon_version(self) -> str:
        """The release that the engine runs."""
        return str(self.capabilities.get(HOLON_VERSION, "0.2.0"))
