"""Linearizable reads: the read index (thesis 6.4), which has to be applied before a read is
served.

A read waits for a heartbeat round that starts after the read has arrived. When a quorum has replied
to the round, no other leader can have committed anything before the read. The numbers of rounds are
unique in a term, and replies of other terms do not count, so an old reply confirms no later read.
While a round is in progress, new reads gather for the next one. A round's reads share one index.

With `lease_reads` the last confirmed round can serve instead. Let E be `election_ticks`, and n the
number of ticks that this leader has counted since it sent that round, so that less than n + 1 of
its ticks have passed. Each member that replied did so later, and takes part in no election until it
has counted E ticks from then on (see `_election.py`). That member may count two ticks almost
immediately: one that was overdue, and the next one. So counting E ticks takes it longer than E - 2
of its ticks. Clocks drift, but no tick is shorter than 1 - `lease_drift` of another member's. So no
quorum can have elected another leader while n + 1 < (E - 2) * (1 - `lease_drift`).

This relies on the shell (`member/request_handler.py`): it sends no tick early; it is at most one
tick late at members that are not leaders; and it sends a leader all missed ticks before a read.
No lease holds after this leader has sent TimeoutNow, until the end of its term. A change of members
does not end a lease, as members that acknowledge its entry thereby renew their promise.

A *round* is one heartbeat to every other member. A *tick* is the core's unit of time. The *shell*
is the code around this pure core that has the clock, the disk and the network.

"Thesis" refers to sections of Ongaro's thesis on Raft, which `core/raft.py` cites.
"""

from holon_actors.distributed.consensus.core import quorum
from holon_actors.distributed.consensus.core._leader_state import LeaderState, PendingRead, Round
from holon_actors.distributed.consensus.core._replication import Replication
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.effects import ReadAt, RequestRejected
from holon_actors.distributed.consensus.core.inputs import Read
from holon_actors.distributed.consensus.core.messages import ReadReply, ReadRequest
from holon_actors.distributed.consensus.core.reasons import (
    BUSY,
    NO_LEADER,
    NOT_A_MEMBER,
    NOT_LEADER,
)


class ReadIndexes:
    """Finds the read index for each read."""

    __slots__ = ("_replication", "_state")

    def __init__(self, state: CoreState, replication: Replication) -> None:
        self._state = state
        self._replication = replication

    # --- incoming reads ---

    def on_read(self, event: Read) -> None:
        """Take a read of this member."""
        state = self._state
        if state.leader_state is not None:
            self._add(state.leader_state, PendingRead(event.request, None), event.lease)
        elif state.leader is None:
            state.outbox.reply(RequestRejected(event.request, NO_LEADER))
        elif state.forwarded.reads >= state.settings.reads_max:
            state.outbox.reply(RequestRejected(event.request, BUSY))
        else:
            state.forwarded.add_read(event.request, state.ticks)
            state.outbox.send(ReadRequest(state.node, state.leader, state.term, event.request))

    def on_read_request(self, message: ReadRequest) -> None:
        """Take a read that a follower has forwarded."""
        state = self._state
        read = PendingRead(message.request, message.sender)
        if state.leader_state is None or message.term < state.term:
            state.reject_read(read, NOT_LEADER)
        elif message.sender not in state.leader_state.progress:
            state.reject_read(read, NOT_A_MEMBER)
        else:
            self._add(state.leader_state, read, False)

    def on_read_reply(self, message: ReadReply) -> None:
        """Take the leader's reply to a forwarded read, even if the leader has changed since."""
        state = self._state
        if not state.forwarded.end_read(message.request):
            return
        if message.index is None:
            state.outbox.reply(RequestRejected(message.request, message.reason))
        else:
            state.outbox.reply(ReadAt(message.request, message.index))

    def _add(self, leader_state: LeaderState, read: PendingRead, lease: bool) -> None:
        """Reply to a read at once if the leadership needs no confirmation, or else queue the
        read.
        """
        if not self.is_ready(leader_state):
            is_confirmed = False
        elif self._is_alone():
            is_confirmed = True
        else:
            is_confirmed = lease and self._holds_lease(leader_state)
        if is_confirmed:
            self._reply(read, self._state.log.commit)
        elif leader_state.reads >= self._state.settings.reads_max:
            self._state.reject_read(read, BUSY)
        else:
            leader_state.waiting.append(read)
            leader_state.reads += 1
            self.start_waiting(leader_state)

    def start_waiting(self, leader_state: LeaderState) -> None:
        """Start a round for the waiting reads, unless a round with reads is in progress."""
        if leader_state.waiting and not leader_state.is_asking and self.is_ready(leader_state):
            self.start_round(leader_state)

    # --- rounds ---

    def start_round(self, leader_state: LeaderState) -> None:
        """Send heartbeats for the reads that have arrived before."""
        state = self._state
        leader_state.round += 1
        leader_state.heartbeat_elapsed = 0
        reads = self._take_waiting(leader_state)
        if (
            leader_state.rounds
            and not leader_state.rounds[-1].reads
            and not state.settings.lease_reads
        ):
            # No read waits for that round. Dropping it bounds the number of rounds.
            leader_state.rounds.pop()
        leader_state.rounds.append(Round(leader_state.round, state.ticks, state.log.commit, reads))
        for name, progress in leader_state.progress.items():
            self._replication.heartbeat(name, progress, leader_state.round)
        if self._is_alone():
            self.confirm(leader_state)

    def _take_waiting(self, leader_state: LeaderState) -> list[PendingRead]:
        """Return the reads for a new round. Before an entry of this term is committed there are
        none, as the leader does not know the group's commit index yet (thesis 6.4).
        """
        if not self.is_ready(leader_state):
            return []
        reads = leader_state.waiting
        leader_state.waiting = []
        return reads

    def confirm(self, leader_state: LeaderState) -> None:
        """Reply to the reads of all rounds that have replies from a quorum."""
        leader_state.confirmed = self._confirmed(leader_state)
        while leader_state.rounds and leader_state.rounds[0].number <= leader_state.confirmed:
            round_ = leader_state.rounds.popleft()
            leader_state.lease_from = round_.tick
            leader_state.reads -= len(round_.reads)
            for read in round_.reads:
                self._reply(read, round_.index)
        self.start_waiting(leader_state)

    def _confirmed(self, leader_state: LeaderState) -> int:
        """Return the number of the last round to which a quorum has replied."""
        rounds = {name: progress.round for name, progress in leader_state.progress.items()}
        rounds[self._state.node] = leader_state.round
        return quorum.reached_value(self._state.log.configuration, rounds.__getitem__)

    def is_ready(self, leader_state: LeaderState) -> bool:
        """Return True if an entry of this term is committed, and so all earlier entries are."""
        return self._state.log.commit >= leader_state.first_index

    def _is_alone(self) -> bool:
        configuration = self._state.log.configuration
        return len(configuration.voters) == 1 and quorum.reached(configuration, (self._state.node,))

    def _holds_lease(self, leader_state: LeaderState) -> bool:
        """Return True if no other leader can have been elected yet, by the inequality in the
        module's docstring.
        """
        settings = self._state.settings
        if not settings.lease_reads or leader_state.lease_from is None:
            return False
        if leader_state.lease_void or leader_state.transfer is not None:
            return False
        ticks_passed = self._state.ticks - leader_state.lease_from + 1
        return ticks_passed < (settings.election_ticks - 2) * (1 - settings.lease_drift)

    # --- replying ---

    def _reply(self, read: PendingRead, index: int) -> None:
        state = self._state
        if read.origin is None:
            state.outbox.reply(ReadAt(read.request, index))
        else:
            state.outbox.send(ReadReply(state.node, read.origin, state.term, read.request, index))
