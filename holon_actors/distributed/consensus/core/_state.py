"""The state of a member: term, vote, role, log and pending messages.

The role changes only in `_become`, as `roles.TRANSITIONS` allows. The term only grows; a vote is
for one term. `leader_state` is None unless the member is the leader.
"""

from __future__ import annotations

from collections import deque

from holon_actors.distributed.consensus.core._leader_state import LeadershipTransfer, LeaderState
from holon_actors.distributed.consensus.core._log import Log
from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core.effects import (
    Record,
    Recovered,
    RequestDone,
    RequestRejected,
)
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

# Turns changes of a member's state into records, and tracks which records are durable.
#
# Records are numbered and become durable in order. A truncation also lowers the index up to which
# earlier records make the log durable, as the entries after that index are replaced.
#
# Invariant: durable <= written.


class RecordBuilder:
    """Builds records from changes and tracks them.

    Entries up to `written` are in records, entries up to `durable` are on the disk. `changed` is
    True if there is more to record than new entries; code that changes the term or the vote sets
    it.
    """

    __slots__ = (
        "_compacted",
        "_pending",
        "_reset",
        "_truncate_from",
        "changed",
        "durable",
        "number",
        "stored",
        "waited",
        "written",
    )

    def __init__(self, last_index: int) -> None:
        self.number = 0  # the last record's
        self.stored = 0  # the number of the last durable record
        self.waited = 0  # ticks in which records waited for the disk and none became durable
        self.written = last_index
        self.durable = last_index
        self.changed = False
        self._truncate_from: int | None = None
        self._reset = False
        self._compacted = False
        # For each record that is not durable: its number, and the log's durable index after it.
        self._pending: deque[tuple[int, int]] = deque()

    def truncated(self, index: int) -> None:
        """Note that the log has lost its entries from `index` on."""
        if index <= self.written:
            self.changed = True
            self._truncate_from = index
            self.written = index - 1
            self._cap(index - 1)

    def reset(self, index: int) -> None:
        """Note that the log restarts after a snapshot at `index`."""
        self.changed = self._reset = True
        self.written = index
        self._cap(index)

    def compacted(self) -> None:
        """Note that the first entries of the log are no longer needed."""
        self.changed = self._compacted = True

    def cut(self, term: int, vote: str | None, log: Log) -> Record | None:
        """Return a record of the changes since the last record, or None without changes."""
        if not self.changed and self.written == log.last_index:
            return None
        entries = log.between(self.written + 1, log.last_index)
        self.number += 1
        taken = self._reset or self._compacted
        record = Record(
            self.number,
            term,
            vote,
            log.commit,
            entries,
            self._truncate_from,
            log.snapshot if taken else None,
            log.compacted_index if taken else 0,
            log.compacted_term if taken else 0,
            self._reset,
        )
        self.written = log.last_index
        self._pending.append((self.number, self.written))
        self._truncate_from, self._reset = None, False
        self.changed = self._compacted = False
        return record

    def on_stored(self, number: int) -> None:
        """Note that the records up to `number` are durable."""
        assert number <= self.number, f"stored {number} of {self.number} records"
        while self._pending and self._pending[0][0] <= number:
            self.durable = self._pending.popleft()[1]
        if number > self.stored:
            self.stored = number
            self.waited = 0

    def count_tick(self) -> None:
        """Count a tick if records wait for the disk."""
        if self.stored != self.number:
            self.waited += 1

    def _cap(self, last: int) -> None:
        self.durable = min(self.durable, last)
        self._pending = deque((number, min(end, last)) for number, end in self._pending)


class Forwarded:
    """Forwarded requests in order, each with the tick of forwarding.

    Invariants: `size` is the sum of the proposals' bytes, `count` the number of proposals and
    reads.
    """

    __slots__ = ("_proposals", "_reads", "count", "size")

    def __init__(self) -> None:
        self._proposals: dict[int, tuple[int, int]] = {}  # request: tick, bytes
        self._reads: dict[int, int] = {}  # request: tick
        self.size = 0
        self.count = 0

    @property
    def reads(self) -> int:
        """The number of reads without a reply."""
        return len(self._reads)

    def add_proposal(self, request: int, size: int, tick: int) -> None:
        """Note that a proposal was forwarded."""
        self._proposals[request] = (tick, size)
        self.size += size
        self.count += 1

    def add_read(self, request: int, tick: int) -> None:
        """Note that a read was forwarded."""
        self._reads[request] = tick
        self.count += 1

    def end_proposal(self, request: int) -> bool:
        """Remove a proposal after a reply. Returns False if no such proposal was pending."""
        found = self._proposals.pop(request, None)
        if found is None:
            return False
        self.size -= found[1]
        self.count -= 1
        return True

    def end_read(self, request: int) -> bool:
        """Remove a read after a reply. Returns False if no such read was pending."""
        if self._reads.pop(request, None) is None:
            return False
        self.count -= 1
        return True

    def expire(self, before: int, outbox: Outbox) -> None:
        """Reject requests forwarded before the tick `before`, as the replies must be lost."""
        for request in [r for r, (tick, _) in self._proposals.items() if tick < before]:
            self._lose_proposal(request, outbox)
        for request in [r for r, tick in self._reads.items() if tick < before]:
            self._lose_read(request, outbox)

    def lose(self, outbox: Outbox) -> None:
        """Reject all requests, as the leader has changed or is not known any more."""
        for request in list(self._proposals):
            self._lose_proposal(request, outbox)
        for request in list(self._reads):
            self._lose_read(request, outbox)

    def _lose_proposal(self, request: int, outbox: Outbox) -> None:
        self.end_proposal(request)
        outbox.reply(RequestRejected(request, LOST_LEADERSHIP, unknown=True))

    def _lose_read(self, request: int, outbox: Outbox) -> None:
        self.end_read(request)
        outbox.reply(RequestRejected(request, LOST_LEADERSHIP))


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
        "node",
        "outbox",
        "role",
        "settings",
        "term",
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
        self.leader_state: LeaderState | None = None
        self.votes: dict[str, bool] = {}  # the votes that this candidate has received
        self.forwarded = Forwarded()
        # A transfer that was started as leader and whose outcome is not known yet.
        self.transfer: LeadershipTransfer | None = None
        self.leadership_changed = False  # role, term or leader has changed since the last report
        self.group_commit = 0  # the highest commit index that a leader has sent
        self.ticks = 0  # since the start
        self.leader_heard_at = 0  # tick; at the start, assume that a leader was just heard
        self.elapsed = 0  # ticks since the leader's last message, or the last quorum check
        self.restart_timer()

    @property
    def may_campaign(self) -> bool:
        """True if this member could lead, and has a vote or will lose its vote only when the newest
        configuration is committed. In the second case, perhaps no other member can commit the
        configuration (thesis 4.2.2).
        """
        return self._could_lead and (
            self.log.configuration.votes(self.node)
            or any(each.votes(self.node) for each in self.log.possible_configurations())
        )

    @property
    def _could_lead(self) -> bool:
        """False while the state machine is being restored from a snapshot, and if the disk has let
        records wait for an election timeout: as a leader, this member could serve no request.

        False also while the log is known to lack committed entries. A member that was removed and
        added again with an empty log reads of its first life there: perhaps that it is the only
        voter, and could elect itself.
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
        if self.leader != leader:
            self.become_follower(self.term, leader)

    def _start_term(self, term: int) -> None:
        assert term > self.term
        self.term, self.vote = term, None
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
        if leader == self.leader:
            return
        self.leader = leader
        self.leadership_changed = True
        self.forwarded.lose(self.outbox)
        if leader is not None and self.transfer is not None:
            self._end_transfer(self.transfer, leader)

    # --- requests that are open when leadership ends ---

    def _end_leadership(self, leader_state: LeaderState) -> None:
        self.leader_state = None
        reads = [
            read for round_ in leader_state.rounds for read in round_.reads
        ] + leader_state.waiting
        for read in reads:
            self._lose_read(read.request, read.origin)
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

    def _lose_read(self, request: int, origin: str | None) -> None:
        if origin is None:
            self.outbox.reply(RequestRejected(request, LOST_LEADERSHIP))
        else:
            self.outbox.send(
                ReadReply(self.node, origin, self.term, request, None, LOST_LEADERSHIP)
            )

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
