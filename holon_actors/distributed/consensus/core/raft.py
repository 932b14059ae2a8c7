"""The core of one member of a Raft group: events in, effects out. No clock, no disk, no network.

After Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014, "the
paper"), and Ongaro's thesis, "Consensus: Bridging Theory and Practice" (2014). `step` passes an
event to the part that handles it. The parts share one `CoreState`.

Rules for all parts:

- A member's vote and entries are sent to others, and counted by itself, only once they are durable.
- A message may arrive twice, late, out of order or not at all.
- A member adopts a later term when it gets a message of that term, and replies to messages of
  earlier terms with its own. The exceptions are vote requests that would disturb a leader, and
  pre-votes.

The *shell* is the code around this pure core that has the clock, the disk and the network.
*Effects* are the work that the core asks of it, such as messages to send. A *tick* is the core's
unit of time.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from holon_actors.distributed.consensus.core import quorum
from holon_actors.distributed.consensus.core._election import Election
from holon_actors.distributed.consensus.core._invariants import check_invariants
from holon_actors.distributed.consensus.core._leader_state import LeaderState
from holon_actors.distributed.consensus.core._membership import Membership
from holon_actors.distributed.consensus.core._message_check import MessageCheck
from holon_actors.distributed.consensus.core._proposals import Proposals
from holon_actors.distributed.consensus.core._reads import ReadIndexes
from holon_actors.distributed.consensus.core._replication import Follower, Replication
from holon_actors.distributed.consensus.core._snapshots import SnapshotReceiver, SnapshotSender
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core._transfer import Transfers
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import NOTHING, Effects, Leadership, Recovered
from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.core.inputs import (
    ChunkStored,
    ConfigurationChange,
    EntriesApplied,
    Event,
    InTransit,
    Lull,
    Propose,
    Read,
    RecordsStored,
    SnapshotReceived,
    SnapshotRejected,
    SnapshotTaken,
    Tick,
    Transfer,
    Unreachable,
)
from holon_actors.distributed.consensus.core.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    ProposalReply,
    ProposalRequest,
    ReadReply,
    ReadRequest,
    SnapshotChunk,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from holon_actors.distributed.consensus.core.roles import Role
from holon_actors.distributed.consensus.core.settings import CoreSettings
from holon_actors.distributed.consensus.core.status import CoreStatus, status_of
from holon_actors.util.random_source import RandomSource

_REPLIED_WITH_TERM = (AppendRequest, Heartbeat, SnapshotChunk, VoteRequest)
# These are matched by the numbers of their requests, not by term.
_HANDLED_IN_ANY_TERM = (ProposalRequest, ProposalReply, ReadRequest, ReadReply)

_FROM_LEADER: Final = (AppendRequest, Heartbeat, SnapshotChunk)
_REPLIES: Final = (ProposalReply, ReadReply)


def reply_to_stale(state: CoreState, message: Message) -> bool:
    """Reply to a message of an earlier term. Returns False if the message is to be handled in spite
    of its term.

    The sender gets this member's term, whether or not it is in the configuration: it may be a
    former leader, or a candidate that would otherwise ask forever (etcd issues 8243 and 8501). This
    reply also lets a member with a later term, in which no leader was elected, come back into the
    group. The reply contains only the term: the sender may have reached that term by itself, and
    must not take the reply for an acknowledgement of a message of that term.
    """
    if isinstance(message, _HANDLED_IN_ANY_TERM):
        return False
    if isinstance(message, _REPLIED_WITH_TERM):
        # Not before the term is durable: a candidate whose disk hangs must not depose the leader.
        state.outbox.promise(HeartbeatReply(state.node, message.sender, state.term, 0))
    return True


@dataclass(slots=True, eq=False, repr=False)
class Ticking:
    """Does what is due at a tick."""

    _state: CoreState
    _election: Election
    _replication: Replication
    _reads: ReadIndexes
    _membership: Membership
    _transfers: Transfers

    def passes(self) -> bool:
        """Count a tick at which nothing is due, and return True. If something may be due, return
        False and leave the tick to `on_tick`.
        """
        state = self._state
        if (
            state.leader_state is not None
            or state.elapsed + 1 >= state.timeout
            or state.transfer is not None
            or state.forwarded.count
            or state.log.emitted != state.log.commit
            or state.journal.stored != state.journal.number
        ):
            return False
        state.ticks += 1
        state.elapsed += 1
        return True

    def on_tick(self, _: Tick) -> None:
        """Count a tick and do what is due."""
        state = self._state
        state.ticks += 1
        state.journal.count_tick()
        state.expire()
        if state.leader_state is None:
            self._election.on_tick()
        else:
            self._lead(state.leader_state)

    def _lead(self, leader_state: LeaderState) -> None:
        state = self._state
        if self._has_lost_quorum(leader_state):
            state.become_follower(state.term, None)
            return
        if state.disk_hangs:
            self._transfers.retire(leader_state)
            return
        if leader_state.departing:
            self._replication.dismiss(leader_state)
        if leader_state.transfer is not None:
            self._transfers.on_tick(leader_state, leader_state.transfer)
        if leader_state.change is not None:
            self._membership.on_tick(leader_state, leader_state.change)
        leader_state.heartbeat_elapsed += 1
        if leader_state.heartbeat_elapsed >= state.settings.heartbeat_ticks:
            self._reads.start_round(leader_state)

    def _has_lost_quorum(self, leader_state: LeaderState) -> bool:
        """Once in an election timeout, return True if too few members have replied since the last
        check (thesis 6.2).
        """
        state = self._state
        state.elapsed += 1
        if state.elapsed < state.settings.election_ticks:
            return False
        state.elapsed = 0
        active = [
            state.node,
            *(name for name, peer in leader_state.progress.items() if peer.active),
        ]
        for progress in leader_state.progress.values():
            progress.active = False
        return state.settings.check_quorum and not quorum.reached(state.log.configuration, active)


class Raft:
    """The core of a member. `rng` draws the election timeouts: use another seed for each member."""

    def __init__(
        self, node: str, recovered: Recovered, settings: CoreSettings, rng: RandomSource
    ) -> None:
        state = self._state = CoreState(node, recovered, settings, rng)
        self._message_check = MessageCheck(state)
        self._election = Election(state, self._lead)
        self._follower = Follower(state)
        self._receiver = SnapshotReceiver(state)
        self._sender = SnapshotSender(state)
        self._replication = Replication(state, self._sender, self._on_commit)
        self._reads = ReadIndexes(state, self._replication)
        self._proposals = Proposals(state, self._replication)
        self._transfers = Transfers(state, self._replication)
        self._membership = Membership(state, self._replication, self._reads, self._transfers.retire)
        self._ticking = Ticking(
            state, self._election, self._replication, self._reads, self._membership, self._transfers
        )
        self._reported_leadership = (state.role, state.term, state.leader)
        self._message_handlers = self._handlers_of_messages()
        self._handlers = self._event_handlers()

    def _event_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            Tick: self._ticking.on_tick,
            Propose: self._proposals.on_propose,
            Read: self._reads.on_read,
            ConfigurationChange: self._membership.on_change,
            Transfer: self._transfers.on_transfer,
            RecordsStored: self._on_stored,
            EntriesApplied: self._on_applied,
            Lull: self._on_lull,
            SnapshotTaken: self._on_snapshot_taken,
            ChunkStored: self._receiver.on_chunk_stored,
            SnapshotReceived: self._receiver.on_received,
            SnapshotRejected: self._receiver.on_rejected,
            Unreachable: self._on_unreachable,
            InTransit: self._on_in_transit,
        }

    def _handlers_of_messages(self) -> dict[type, Callable[[Any], None]]:
        return {
            VoteRequest: self._election.on_vote_request,
            VoteReply: self._election.on_vote_reply,
            AppendRequest: self._follower.on_append,
            AppendReply: self._on_append_reply,
            Heartbeat: self._follower.on_heartbeat,
            HeartbeatReply: self._on_heartbeat_reply,
            SnapshotChunk: self._receiver.on_chunk,
            SnapshotReply: self._on_snapshot_reply,
            TimeoutNow: self._election.on_timeout_now,
            ProposalRequest: self._proposals.on_request,
            ProposalReply: self._proposals.on_reply,
            ReadRequest: self._reads.on_read_request,
            ReadReply: self._reads.on_read_reply,
        }

    # --- public methods ---

    def step(self, event: Event) -> Effects:
        """Handle an event and return the effects that the shell has to carry out."""
        kind = type(event)
        if kind is Tick and self._ticking.passes():
            return NOTHING  # most steps are such ticks, in simulations and idle groups
        handler = self._handlers.get(kind)
        if handler is None:
            self._on_message(event, self._message_handlers[kind])
        else:
            handler(event)
        return self._effects()

    @property
    def role(self) -> Role:
        """The role of this member in its term."""
        return self._state.role

    @property
    def disk_waited(self) -> int:
        """The number of ticks since a record became durable while others waited for the disk."""
        return self._state.journal.waited

    @property
    def disk_hangs(self) -> bool:
        """True if this member cannot keep up with the group because its disk hangs."""
        return self._state.disk_hangs

    @property
    def is_replicating(self) -> bool:
        """True if data has moved within an election timeout, so that waiting calls are not lost."""
        state = self._state
        return state.ticks - state.moved_at < state.settings.election_ticks

    @property
    def term(self) -> int:
        """The current term."""
        return self._state.term

    @property
    def term_leader(self) -> str | None:
        """The other member that has led in the current term, even if it has fallen silent since."""
        return self._state.term_leader

    def status(self) -> CoreStatus:
        """Return the current status of this member."""
        return status_of(self._state)

    def tail(self, count: int) -> tuple[Entry, ...]:
        """Return the last `count` entries in memory, or fewer if there are not as many."""
        log = self._state.log
        return log.between(max(log.compacted_index, log.last_index - count) + 1, log.last_index)

    def check_invariants(self) -> None:
        """Check the invariants; slow. Raises `AssertionError` if an invariant is broken."""
        check_invariants(self._state)

    # --- messages ---

    def _on_message(self, message: Any, handler: Callable[[Any], None]) -> None:
        state = self._state
        term = message.term
        rejection = self._message_check.rejection(message)
        if rejection is not None:
            state.outbox.reject(message, rejection)
        elif term == state.term:
            handler(message)
        elif term > state.term:
            self._on_later_term(message, handler)
        elif not reply_to_stale(state, message):
            handler(message)

    def _on_later_term(self, message: Message, handler: Callable[[Any], None]) -> None:
        """Handle a message with a later term than this member's, and adopt that term if due."""
        state = self._state
        if isinstance(message, _REPLIES):
            handler(message)  # before the forwarded requests are rejected with the old term
            state.become_follower(message.term, None)
            return
        if self._is_of_its_term(message):
            leader = message.sender if isinstance(message, _FROM_LEADER) else None
            state.become_follower(message.term, leader)
        handler(message)

    def _is_of_its_term(self, message: Message) -> bool:
        """Return True if the sender has entered the term in its message. That is not so for
        pre-votes. For vote requests, `Election` decides whether this member adopts the term.
        """
        if isinstance(message, VoteRequest):
            return False
        return not (isinstance(message, VoteReply) and message.pre and message.granted)

    def _on_append_reply(self, message: AppendReply) -> None:
        leader_state = self._state.leader_state
        if leader_state is None:
            return
        self._replication.on_append_reply(leader_state, message)
        if self._state.leader_state is leader_state:
            if leader_state.change is not None:
                self._membership.on_progress(leader_state, leader_state.change, message.sender)
            if leader_state.transfer is not None:
                self._transfers.advance(leader_state, leader_state.transfer)

    def _on_heartbeat_reply(self, message: HeartbeatReply) -> None:
        leader_state = self._state.leader_state
        if leader_state is None or message.sender not in leader_state.progress:
            return
        progress = leader_state.progress[message.sender]
        self._replication.on_heartbeat_reply(progress, message)
        if progress.round > leader_state.confirmed:
            self._reads.confirm(leader_state)
        if leader_state.change is not None and leader_state.change.check is not None:
            self._membership.advance(leader_state)
        if leader_state.transfer is not None:
            self._transfers.on_heartbeat_reply(leader_state, leader_state.transfer, message.sender)

    def _on_snapshot_reply(self, message: SnapshotReply) -> None:
        leader_state = self._state.leader_state
        if leader_state is None or message.sender not in leader_state.progress:
            return
        progress = leader_state.progress[message.sender]
        if self._sender.on_reply(progress, message):
            # This commits nothing: a snapshot holds committed entries only.
            self._replication.send(message.sender, progress)

    # --- events of the shell ---

    def _on_stored(self, event: RecordsStored) -> None:
        state = self._state
        state.journal.on_stored(event.number)
        state.outbox.release(event.number)
        self._election.on_stored()
        if state.leader_state is not None and state.journal.durable > state.log.commit:
            self._replication.advance(state.leader_state)

    def _on_applied(self, event: EntriesApplied) -> None:
        log = self._state.log
        assert event.index <= log.emitted
        if event.index > log.applied:
            log.applied = event.index

    def _on_lull(self, event: Lull) -> None:
        if self._state.leader_state is not None:
            self._replication.on_lull(self._state.leader_state)

    def _on_snapshot_taken(self, event: SnapshotTaken) -> None:
        log = self._state.log
        meta = event.meta
        if meta.index <= log.snapshot.index:
            return  # a newer one was received from the leader meanwhile
        assert meta.configuration == log.configuration_at(meta.index)
        log.take(meta, self._replication.trailing(meta.index))
        self._state.journal.compacted()

    def _on_unreachable(self, event: Unreachable) -> None:
        leader_state = self._state.leader_state
        if leader_state is not None and event.member in leader_state.progress:
            self._replication.on_unreachable(leader_state.progress[event.member])

    def _on_in_transit(self, event: InTransit) -> None:
        state = self._state
        if state.leader_state is None:
            self._follower.on_in_transit(event)
        elif event.is_incoming and event.member in state.leader_state.progress:
            state.leader_state.progress[event.member].active = True
            state.moved_at = state.ticks

    # --- leading ---

    def _lead(self) -> None:
        leader_state = self._state.leader_state
        assert leader_state is not None
        self._replication.start(leader_state)

    def _on_commit(self, leader_state: LeaderState) -> None:
        self._state.moved_at = self._state.ticks
        self._reads.start_waiting(leader_state)  # reads wait for the first commit of the term
        self._membership.advance(leader_state)

    # --- effects ---

    def _effects(self) -> Effects:
        """Collect the effects of a step. Most steps have few, so flags are checked first."""
        state = self._state
        journal = state.journal
        log = state.log
        outbox = state.outbox
        record = None
        if journal.changed or journal.written != log.last_index:
            record = journal.cut(state.term, state.vote, log)
        committed = log.emit(journal.durable) if log.commit != log.emitted else ()
        if outbox.promises:
            outbox.settle(journal.number, journal.stored)
        if state.leadership_changed or log.reconfigured:
            return outbox.effects(record, committed, self._leadership(), self._configuration())
        if outbox.used or record is not None or committed:
            return outbox.effects(record, committed)
        return NOTHING

    def _leadership(self) -> Leadership | None:
        """Return the role, term and leader if they differ from the last report, else None."""
        state = self._state
        state.leadership_changed = False
        current = (state.role, state.term, state.leader)
        if current == self._reported_leadership:
            return None
        self._reported_leadership = current
        return Leadership(*current)

    def _configuration(self) -> Configuration | None:
        """Return the configuration if it has changed since the last report, else None."""
        log = self._state.log
        if not log.reconfigured:
            return None
        log.reconfigured = False
        return log.configuration
