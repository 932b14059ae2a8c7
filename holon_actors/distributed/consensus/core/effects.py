"""The effects of a step: an immutable value with the work that the core asks of its shell.

The shell may do the work in any order, with these rules. Records are stored in the order of their
numbers, and `RecordsStored` follows only when they would survive a crash. Messages can be sent at
once: the core holds back those that depend on a record until it is durable. Committed entries are
applied in order. A disk error stops the member.

A *step* is the handling of one event by the core. The *shell* is the code around this pure core
that has the clock, the disk and the network.
"""

from typing import Final, TypeAlias

from holon_actors.distributed.consensus.core._value import value
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta
from holon_actors.distributed.consensus.core.messages import Message
from holon_actors.distributed.consensus.core.roles import Role


@value
class Record:
    """Changes that become durable together: after a crash there is all of a record or nothing.

    The changes apply in this order: with `snapshot` and `reset`, the snapshot replaces the log;
    with `snapshot` alone, entries up to `compacted_index` are no longer needed; entries from
    `truncate_from` on are removed; `entries` are appended. `commit` is a hint: no record is written
    for a new commit index alone.
    """

    number: int  # rises by one with each record, from 1 on after every start
    term: int
    vote: str | None
    commit: int
    entries: tuple[Entry, ...] = ()
    truncate_from: int | None = None
    snapshot: SnapshotMeta | None = None
    compacted_index: int = 0
    compacted_term: int = 0
    reset: bool = False


@value
class Recovered:
    """The state that a member finds on its disk at the start.

    `entries` start after `compacted_index`, which is at most the snapshot's index: some entries
    before the snapshot's index are kept for members that are a little behind.
    """

    term: int
    vote: str | None
    commit: int
    snapshot: SnapshotMeta
    compacted_index: int
    compacted_term: int
    entries: tuple[Entry, ...] = ()


@value
class ChunkToSend:
    """Asks the shell to read up to `size` bytes of the snapshot's file from `offset` on, and to
    send them in a `SnapshotChunk` of this term.
    """

    to: str
    term: int
    meta: SnapshotMeta
    offset: int
    size: int


@value
class ChunkToStore:
    """Asks the shell to write data to the file of the snapshot that is being received; a chunk at
    offset 0 restarts the file. The shell replies with `ChunkStored`. After the last chunk it
    checks and syncs the file, and replies with `SnapshotReceived` or `SnapshotRejected` instead.
    """

    meta: SnapshotMeta
    offset: int
    data: bytes | memoryview


@value
class Placed:
    """The leader has appended a proposal at `index`. The proposal is committed if the entry
    committed at `index` is of `term`. If that entry is of another term, the proposal never will be.
    """

    request: int
    index: int
    term: int


@value
class ReadAt:
    """The state machine here may serve a read once `index` is applied."""

    request: int
    index: int


@value
class RequestDone:
    """A change of members is committed, or a leadership transfer has succeeded."""

    request: int


@value
class RequestRejected:
    """A request has failed and had no effect. With `unknown` it may still have one.

    `reason` is a constant of `core/reasons.py`, `detail` the name of the member concerned. Only
    after `NOT_CAUGHT_UP` something stays changed: the new voters are members, as learners.
    """

    request: int
    reason: str
    detail: str = ""
    unknown: bool = False


ShellReply: TypeAlias = Placed | ReadAt | RequestDone | RequestRejected


@value
class Leadership:
    """The role, term and leader of this member, after a change."""

    role: Role
    term: int
    leader: str | None


@value
class RejectedMessage:
    """A message that no correct member would have sent. It has changed nothing."""

    message: Message
    reason: str


@value
class Effects:
    """The effects of one step. Empty fields ask for nothing."""

    record: Record | None = None
    messages: tuple[Message, ...] = ()
    chunks: tuple[ChunkToSend, ...] = ()
    committed: tuple[Entry, ...] = ()
    replies: tuple[ShellReply, ...] = ()
    to_store: ChunkToStore | None = None
    restore: SnapshotMeta | None = None  # restore the state machine from this snapshot
    leadership: Leadership | None = None
    # The configuration now in force, if this step has added or removed one. It may equal the last.
    configuration: Configuration | None = None
    rejected: tuple[RejectedMessage, ...] = ()


NOTHING: Final = Effects()  # Most steps have no effects, and return this very object.
