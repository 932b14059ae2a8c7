"""The volatile state on leaders (paper, figure 2). It is created when a member is elected and
dropped when the member steps down, so nothing of one term is left over in another.

These are plain records. The modules that change them are `_replication`, `_reads`, `_proposals`,
`_membership` and `_transfer`. Fields that end in `_at` hold a tick.

A *tick* is the core's unit of time. A member's *match index* is the index up to which its log is
known to equal the leader's. A *round* is one heartbeat to every other member. A *lease* lets the
leader serve reads without a new round.
"""

from collections import deque
from dataclasses import dataclass, field

from holon_actors.distributed.consensus.core._progress import Progress
from holon_actors.distributed.consensus.core.inputs import ConfigurationChange


@dataclass(slots=True)
class PendingRead:
    """A read that waits until the leadership is confirmed."""

    request: int
    origin: str | None  # the follower that has sent the read; None for a read of this member


@dataclass(slots=True)
class Round:
    """A round of heartbeats. When a quorum has replied to it, its reads may be served at `index`,
    the commit index when the round was sent.
    """

    number: int
    tick: int
    index: int
    reads: list[PendingRead]


@dataclass(slots=True)
class CatchUp:
    """A new voter that catches up with the log, in rounds (Ongaro's thesis, section 4.2.1)."""

    target: int  # the last index when the round started
    started_at: int  # the tick in which the round started
    rounds: int = 1
    ready: bool = False
    position: tuple[int, int] = (0, 0)  # the member's match index and snapshot offset
    moved_at: int = 0  # the tick in which `position` last changed


@dataclass(slots=True)
class QuorumCheck:
    """Finds out which members are alive before a change of members. A member counts as alive if it
    replies to the heartbeat round `round` or a later one, and has the entries up to `index`.
    """

    round: int
    index: int
    ends_at: int
    # The match index and snapshot offset of each member that lacked `index` when the check started.
    behind: dict[str, tuple[int, int]]


@dataclass(slots=True)
class PendingChange:
    """An unfinished change of members, requested at this member."""

    event: ConfigurationChange
    waiting: dict[str, CatchUp]  # the new voters, by name
    check: QuorumCheck | None = None  # starts when the new voters have caught up
    appended: bool = False  # a configuration of this change is in the log
    entered: bool = False  # the requested configuration, maybe still joint, is in the log


@dataclass(slots=True)
class Departing:
    """A removed member that gets entries until it knows of its removal, or until `ends_at`."""

    index: int  # the entry with the first configuration that lacks the member
    ends_at: int


@dataclass(slots=True)
class LeadershipTransfer:
    """A leadership transfer that is in progress."""

    request: int
    target: str
    ends_at: int
    timeout_now_sent: bool = False  # the target may start an election


@dataclass(slots=True)
class LeaderState:
    """The state of a leader.

    Invariants: `progress` has every other member of the configuration and every departing one; the
    numbers in `rounds` rise, and none is larger than `round`; `uncommitted_bytes` is the size of
    this term's commands after the commit index.
    """

    # The index of the term's first entry. Once it is committed, so are all entries of earlier
    # terms.
    first_index: int
    progress: dict[str, Progress] = field(default_factory=dict)
    departing: dict[str, Departing] = field(default_factory=dict)  # removed members
    uncommitted_bytes: int = 0
    heartbeat_elapsed: int = 0  # the ticks since the last round of heartbeats
    round: int = 0  # the number of the last round sent
    confirmed: int = 0  # the last round with replies from a quorum
    lease_from: int | None = None  # the tick in which the confirmed round was sent
    lease_void: bool = False  # a member got TimeoutNow and may start an election at any time
    waiting: list[PendingRead] = field(default_factory=list)  # reads for the next round
    rounds: deque[Round] = field(default_factory=deque)  # rounds without a quorum of replies
    reads: int = 0  # the number of all reads that wait
    change: PendingChange | None = None
    transfer: LeadershipTransfer | None = None
    # The sender and first request number of recently forwarded proposals, to detect duplicates.
    recent_forwards: dict[tuple[str, int], None] = field(default_factory=dict)

    @property
    def is_asking(self) -> bool:
        """True while a round with reads has no quorum of replies."""
        return self.reads > len(self.waiting)
