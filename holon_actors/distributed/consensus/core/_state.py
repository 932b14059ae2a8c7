"""The state of a member: term, vote, role, log and pending messages.

The role changes only in `_become`, as `roles.TRANSITIONS` allows. The term only grows; a vote is
for one term. `leader_state` is None unless the member is the leader.

A *tick* is the core's unit of time. A *record* is the changes of one step of the core, which are
stored on disk together. The `journal` tracks which records are durable, and the `outbox` collects
what the step sends.

"Thesis" refers to sections of Ongaro's thesis on Raft, which `core/raft.py` cites.
"""

from itertools import chain

from holon_actors.distributed.consensus.core._forwarded import Forwarded
from holon_actors.distributed.consensus.core._journal import RecordBuilder
from holon_actors.distributed.consensus.core._leader_state import (
    LeadershipTransfer,
    LeaderState,
    PendingRead,
)
from holon_actors.distributed.consensus.core._log import Log
from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core.effects import Recovered, RequestDone, RequestRejected
from holon_actors.distributed.consensus.core.messages import ReadReply
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP, NOT_HANDED_OVER
from holon_actors.distributed.consensus.core.roles import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    PRE_CANDIDATE,
    TRANSITIONS,
    Role,
)
from holon_actors.distributed.consensus.core.settings import CoreSettings
from holon_actors.util.random_source import RandomSource


class CoreState:
    """The state that all parts of the core share.

    Invariant: `role` is leader exactly if `leader` is `node`, and exactly if `leader_state` is set.
    """

    __slots__ = (
        "_rng",
        "elapsed",
        "forwarded",
        "group_commit",
        "journal",
        "leader",
        "leader_heard_at",
        "leader_state",
        "leadership_changed",
        "log",
        "moved_at",
        "node",
        "outbox",
        "role",
        "settings",
        "term",
        "term_leader",
        "ticks",
        "timeout",
        "transfer",
        "vote",
        "votes",
    )

    def __init__(
        self, node: str, recovered: Recovered, settings: CoreSettings, rng: RandomSource
    ) -> None:
        self.node = node
        self.settings = settings
        self._rng = rng
        self.log = Log(recovered)
        self.journal = RecordBuilder(self.log.last_index)
        self.outbox = Outbox()
        self.term = recovered.term
        self.vote = recovered.vote
        assert self.term >= self.log.last_term
        self.role = FOLLOWER
        self.leader: str | None = None
        # The other member that has led in this term. Unlike `leader`, it outlasts a pre-vote.
        self.term_leader: str | None = None
        self.leader_state: LeaderState | None = None
        self.votes: dict[str, bool] = {}  # the votes that this candidate has received
        self.forwarded = Forwarded()
        # A transfer that was started as leader and whose outcome is not known yet.
        self.transfer: LeadershipTransfer | None = None
        self.leadership_changed = False  # role, term or leader has changed since the last report
        self.group_commit = 0  # the highest commit index that a leader has sent
        self.ticks = 0  # the ticks since the start
        # The tick of the leader's last message. A member that starts assumes that one has just
        # come.
        self.leader_heard_at = 0
        # The last tick at which data was crossing a link, or this member has committed as leader.
        self.moved_at = -settings.election_ticks
        self.elapsed = 0  # ticks since the leader's last message, or the last quorum check
        self.restart_timer()

    @property
    def may_campaign(self) -> bool:
        """True if this member could lead, and has a vote or will lose its vote only when the newest
        configuration is committed. In the second case, perhaps no other member can commit the
        configuration (thesis 4.2.2).
        """
        if not self._could_lead:
            return False
        if self.log.configuration.votes(self.node):
            return True
        possible = self.log.possible_configurations()
        return any(configuration.votes(self.node) for configuration in possible)

    @property
    def _could_lead(self) -> bool:
        """False while the state machine is being restored from a snapshot, and if the disk has let
        records wait for an election timeout: as a leader, this member could serve no request.

        False also while the log is known to lack committed entries. A member that was removed and
        added again with an empty log replays old configurations. One of them may list it as the
        only voter, and it could then elect itself.
        """
        log = self.log
        return (
            log.applied >= log.snapshot.index
            and log.last_index >= self.group_commit
            and self.journal.waited < self.settings.election_ticks
        )

    @property
    def disk_hangs(self) -> bool:
        """True if the disk has let records wait for two election timeouts, and the other members
        have committed entries that are not durable here. If they have not, no other leader could
        commit anything either.
        """
        journal = self.journal
        return (
            journal.waited >= 2 * self.settings.election_ticks and journal.durable < self.log.commit
        )

    def restart_timer(self) -> None:
        """Restart the election timer with a new random timeout (paper, 5.2)."""
        ticks = self.settings.election_ticks
        self.elapsed = 0
        self.timeout = self._rng.randrange(ticks, 2 * ticks)

    def draw_origin(self) -> bytes:
        """Return the data of a log's first entry: a random number."""
        return self._rng.randrange(1, 1 << 62).to_bytes(8)

    def vote_for(self, member: str) -> None:
        """Vote for a member in this term."""
        assert self.vote in (None, member)
        if self.vote is None:
            self.vote = member
            self.journal.changed = True

    # --- roles ---

    def become_follower(self, term: int, leader: str | None) -> None:
        """Follow a leader, or wait for one. A new term alone does not restart a follower's election
        timer: otherwise a candidate that can never win could keep the others from campaigning.
        """
        if term > self.term:
            self._start_term(term)
        if self.role is not FOLLOWER:
            self._become(FOLLOWER)
            self.restart_timer()
        self._follow(leader)

    def become_pre_candidate(self) -> None:
        """Ask for pre-votes. The term stays."""
        self._become(PRE_CANDIDATE)
        self.restart_timer()
        self._follow(None)

    def become_candidate(self) -> None:
        """Start an election in a new term."""
        self._start_term(self.term + 1)
        self._become(CANDIDATE)
        self.vote_for(self.node)
        self.restart_timer()
        self._follow(None)

    def become_leader(self) -> None:
        """Take the leadership after an election was won."""
        self._become(LEADER)
        self.elapsed = 0
        self.leader_state = LeaderState(first_index=self.log.last_index + 1)
        self._follow(self.node)

    def follow_leader(self, leader: str) -> None:
        """Note a message from the leader of this term, and follow the leader."""
        self.elapsed = 0
        self.leader_heard_at = self.ticks
        self.term_leader = leader
        if self.leader != leader:
            self.become_follower(self.term, leader)

    def _start_term(self, term: int) -> None:
        assert term > self.term
        self.term = term
        self.term_leader = None
        self.vote = None
        self.journal.changed = self.leadership_changed = True
        self.outbox.forget()
        self._follow(None)

    def _become(self, role: Role) -> None:
        assert role in TRANSITIONS[self.role], f"{self.role} to {role}"
        if self.leader_state is not None:
            self._end_leadership(self.leader_state)
        self.role = role
        self.leadership_changed = True
        self.votes.clear()

    def _follow(self, leader: str | None) -> None:
        """Record who leads. If that changes, forwarded requests are rejected, and a known leader
        decides the outcome of a pending transfer.
        """
        if leader == self.leader:
            return
        self.leader = leader
        self.leadership_changed = True
        self.forwarded.lose(self.outbox)
        if leader is not None and self.transfer is not None:
            self._end_transfer(self.transfer, leader)

    # --- requests that are open when leadership ends ---

    def _end_leadership(self, leader_state: LeaderState) -> None:
        """Drop the leader's state, and reject its open reads and its change of members.

        A leadership transfer stays open, because its outcome depends on who leads next.
        """
        self.leader_state = None
        reads_in_rounds = chain.from_iterable(round_.reads for round_ in leader_state.rounds)
        for read in (*reads_in_rounds, *leader_state.waiting):
            self.reject_read(read, LOST_LEADERSHIP)
        if leader_state.change is not None:
            self.outbox.reply(
                RequestRejected(
                    leader_state.change.event.request,
                    LOST_LEADERSHIP,
                    unknown=leader_state.change.appended,
                )
            )
        if leader_state.transfer is not None:
            self.transfer = leader_state.transfer
            self.transfer.ends_at = self.ticks + 2 * self.settings.election_ticks

    def reject_read(self, read: PendingRead, reason: str) -> None:
        """Reject a read of this member, or one that a follower has forwarded."""
        if read.origin is None:
            self.outbox.reply(RequestRejected(read.request, reason))
        else:
            reply = ReadReply(self.node, read.origin, self.term, read.request, None, reason)
            self.outbox.send(reply)

    def _end_transfer(self, transfer: LeadershipTransfer, leader: str | None) -> None:
        self.transfer = None
        if leader == transfer.target:
            self.outbox.reply(RequestDone(transfer.request))
        else:
            self.outbox.reply(
                RequestRejected(
                    transfer.request, NOT_HANDED_OVER, leader or "", unknown=leader is None
                )
            )

    def expire(self) -> None:
        """Reject requests that will not get a reply any more."""
        if self.forwarded.count:
            self.forwarded.expire(self.ticks - self.settings.election_ticks, self.outbox)
        if self.transfer is not None and self.ticks >= self.transfer.ends_at:
            self._end_transfer(self.transfer, None)
