"""The messages between members. Plain values; `consensus/wire/` turns them into bytes.

`term` is the sender's term; in a pre-vote request, the term that the candidate would start.

A *pre-vote* asks whether a candidate could win, without starting a new term. A member's *match
index* is the index up to which its log is known to equal the leader's. A *read index* is the index
that has to be applied before a read is served.
"""

from typing import TypeAlias

from holon_actors.distributed.consensus.core._value import value
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta


@value
class VoteRequest:
    """A candidate's request for a vote, or with `pre` for a pre-vote.

    With `transfer`, the leader has asked for this election, so members do not protect that leader.
    """

    sender: str
    to: str
    term: int
    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


@value
class VoteReply:
    """The reply to a vote request. A granted pre-vote has the request's `term`."""

    sender: str
    to: str
    term: int
    granted: bool
    pre: bool = False


@value
class AppendRequest:
    """Entries that follow `previous_index`. Without entries, the request only probes.

    `commit` is the leader's commit index. A follower's commit index follows only up to the last
    entry that the request shows to match.
    """

    sender: str
    to: str
    term: int
    previous_index: int
    previous_term: int
    entries: tuple[Entry, ...]
    commit: int


@value
class AppendReply:
    """The reply to an append request. The log is durable and matches the leader's up to `index`.

    If it is `rejected`, the log does not match at `index`, the request's `previous_index`. It may
    match at `hint_index`, of the term `hint_term`: the follower's last index up to there whose term
    is at most the request's `previous_term`.
    """

    sender: str
    to: str
    term: int
    index: int
    rejected: bool = False
    hint_index: int = 0
    hint_term: int = 0


@value
class Heartbeat:
    """Shows that the leader is alive. `commit` is at most the follower's match index.

    `round` rises with every round of a term, so a reply confirms reads that arrived before that
    round. Round 0 only carries the commit index, and gets no reply.
    """

    sender: str
    to: str
    term: int
    commit: int
    round: int


@value
class HeartbeatReply:
    """Confirms that the sender followed the leader when the round arrived. With round 0 the reply
    confirms nothing: it only carries the term, and shows that the sender is alive.
    """

    sender: str
    to: str
    term: int
    round: int


@value
class SnapshotChunk:
    """The bytes of a snapshot from `offset` on. The last chunk ends at the snapshot's size."""

    sender: str
    to: str
    term: int
    meta: SnapshotMeta
    offset: int
    data: bytes | memoryview


@value
class SnapshotReply:
    """The sender has the snapshot up to `offset`. With `gap`, it got a later chunk, so the chunk at
    `offset` must be lost. With `installed`, its log has reached the snapshot's index.
    """

    sender: str
    to: str
    term: int
    index: int
    offset: int
    installed: bool = False
    gap: bool = False


@value
class TimeoutNow:
    """The leader asks the receiver to start an election at once."""

    sender: str
    to: str
    term: int


@value
class ProposalRequest:
    """Proposals that a follower forwards, as (request, data). The sender never uses a request
    number twice, also after a restart.
    """

    sender: str
    to: str
    term: int
    proposals: tuple[tuple[int, bytes], ...]


@value
class ProposalReply:
    """The appended proposals, as (request, index, term), and the rejected ones, as (request,
    reason).
    """

    sender: str
    to: str
    term: int
    placed: tuple[tuple[int, int, int], ...] = ()
    refused: tuple[tuple[int, str], ...] = ()


@value
class ReadRequest:
    """A follower's request for a read index."""

    sender: str
    to: str
    term: int
    request: int


@value
class ReadReply:
    """The read index for a follower's request, or None and the reason of the rejection."""

    sender: str
    to: str
    term: int
    request: int
    index: int | None
    reason: str = ""


Message: TypeAlias = (
    VoteRequest
    | VoteReply
    | AppendRequest
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | SnapshotChunk
    | SnapshotReply
    | TimeoutNow
    | ProposalRequest
    | ProposalReply
    | ReadRequest
    | ReadReply
)
