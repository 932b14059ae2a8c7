"""The events from the shell to the core, besides messages of other members.

The shell chooses the `request` numbers and never uses a number twice, also after a restart. Each
request gets exactly one reply, in the effects of the same step or a later one, unless the member
stops before.

The *shell* is the code around this pure core that has the clock, the disk and the network. A
*voter* counts in elections and commits, and a *learner* only receives the log. A *record* is the
changes of one step of the core, which are stored on disk together.
"""

from typing import TypeAlias

from holon_actors.distributed.consensus.core._value import value
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.core.messages import Message


@value
class Tick:
    """A tick has passed: the unit of time of the core's settings.

    With `lease_reads`, the shell sends all ticks that it missed in a pause before the next read.
    """


@value
class Propose:
    """Commands for the log, as (request, data), in this order. Any member takes them."""

    proposals: tuple[tuple[int, bytes], ...]


@value
class Read:
    """Asks for the read index: the index that has to be applied before a read is served here.

    With `lease`, the leader's lease is enough, if the settings allow it.
    """

    request: int
    lease: bool = False


@value
class ConfigurationChange:
    """A change of members, carried out as a whole and only by the leader.

    `add` are new voters with their addresses: they start as learners and are promoted when they
    have caught up. `learn` are new learners that stay learners. `promote` makes learners voters,
    `demote` makes voters learners. `force` skips the check that a live quorum remains.
    """

    request: int
    add: tuple[tuple[str, str], ...] = ()
    learn: tuple[tuple[str, str], ...] = ()
    promote: tuple[str, ...] = ()
    demote: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    force: bool = False


@value
class Transfer:
    """Asks for a leadership transfer. If `target` is None, the leader chooses the voter with the
    highest match index.
    """

    request: int
    target: str | None = None


@value
class RecordsStored:
    """All records up to this number are durable."""

    number: int


@value
class EntriesApplied:
    """All committed entries up to this index are applied to the state machine."""

    index: int


@value
class Lull:
    """No entry was committed for a moment. The leader then sends its commit index to the followers,
    which otherwise learn it with the next entries or the next heartbeat.
    """


@value
class SnapshotTaken:
    """A snapshot of the state machine at an applied index is durable in a file."""

    meta: SnapshotMeta


@value
class ChunkStored:
    """The file of the snapshot that is being received is written up to `offset`."""

    meta: SnapshotMeta
    offset: int


@value
class SnapshotReceived:
    """The received snapshot is complete, checked and durable in its file."""

    meta: SnapshotMeta


@value
class SnapshotRejected:
    """The received snapshot does not match its meta data and has to be sent again."""

    meta: SnapshotMeta
    reason: str = ""


@value
class Unreachable:
    """The link to a member is broken, or the member is busy: messages in flight may be lost."""

    member: str


@value
class InTransit:
    """Data is crossing the link with a member, and other messages wait behind it. With
    `is_incoming`, more bytes from that member have arrived since the last tick.
    """

    member: str
    is_incoming: bool


Event: TypeAlias = (
    Tick
    | Propose
    | Read
    | ConfigurationChange
    | Transfer
    | RecordsStored
    | EntriesApplied
    | Lull
    | SnapshotTaken
    | ChunkStored
    | SnapshotReceived
    | SnapshotRejected
    | Unreachable
    | InTransit
    | Message
)
