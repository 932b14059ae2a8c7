"""Elections: timeouts, pre-votes and votes (paper 5.2 and 5.4; thesis 4.2.3, 9.6).

Three rules keep a working leader from being disturbed. A member first asks whether it could win
(pre-vote). A member that had contact with a leader within an election timeout ignores vote requests
(stickiness). A leader without contact to a quorum for an election timeout steps down (in
`raft.py`), so that the second rule protects only leaders that can commit. The last two rules
depend on the setting `check_quorum`.

Every member votes, even if its own configuration does not list it as a voter: it may be a voter in
a configuration that it has not received yet. A candidate counts only votes of its own
configuration. Vote requests from unknown members are valid for the same reason: they may be newer
members. They may also come from members that were removed and do not know it; the three rules keep
those from disturbing the group.

A *tick* is the core's unit of time. A *record* is the changes of one step of the core, which are
stored on disk together. A *lease* lets a leader serve reads without asking the others, because they
have promised not to elect another leader for a while (see `_reads.py`).

"Paper" and "thesis" refer to sections of Ongaro's works on Raft, which `raft.py` cites.
"""

from collections.abc import Callable

from holon_actors.distributed.consensus.core import quorum
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.messages import TimeoutNow, VoteReply, VoteRequest
from holon_actors.distributed.consensus.core.quorum import LOST, OPEN
from holon_actors.distributed.consensus.core.roles import CANDIDATE, FOLLOWER, PRE_CANDIDATE


class Election:
    """The election part of a member. Calls `lead` when this member has won an election."""

    __slots__ = ("_lead", "_own_vote_in", "_state")

    def __init__(self, state: CoreState, lead: Callable[[], None]) -> None:
        self._state = state
        self._lead = lead
        # The number of the record that holds this candidate's own vote, until that is durable.
        self._own_vote_in: int | None = None

    # --- campaigning ---

    def on_tick(self) -> None:
        """Count a tick of a member that is not the leader, and campaign when the election timeout
        ends.
        """
        state = self._state
        state.elapsed += 1
        if state.elapsed >= state.timeout and state.may_campaign:
            self._campaign()

    def on_timeout_now(self, message: TimeoutNow) -> None:
        """Start an election at once, as the leader transfers its leadership to this member."""
        state = self._state
        if state.role is FOLLOWER and state.may_campaign:
            self._start_election(transfer=True)

    def _campaign(self) -> None:
        if self._state.settings.pre_vote:
            self._ask_for_pre_votes()
        else:
            self._start_election(transfer=False)

    def _ask_for_pre_votes(self) -> None:
        state = self._state
        state.become_pre_candidate()
        for request in self._requests(state.term + 1, pre=True, transfer=False):
            state.outbox.send(request)
        self._take_vote(state.node, True)

    def _start_election(self, transfer: bool) -> None:
        # The request contains this log's last index, so the log has to be durable as well.
        state = self._state
        state.become_candidate()
        for request in self._requests(state.term, pre=False, transfer=transfer):
            state.outbox.promise(request)
        self._own_vote_in = state.journal.number + 1

    def _requests(self, term: int, pre: bool, transfer: bool) -> list[VoteRequest]:
        node = self._state.node
        log = self._state.log
        configuration = log.configuration
        return [
            VoteRequest(node, name, term, log.last_index, log.last_term, pre, transfer)
            for name in configuration.members
            if name != node and configuration.votes(name)
        ]

    # --- counting votes ---

    def on_stored(self) -> None:
        """Count a candidate's own vote once its record is durable."""
        state = self._state
        if self._own_vote_in is not None and state.journal.stored >= self._own_vote_in:
            self._own_vote_in = None
            if state.role is CANDIDATE:
                self._take_vote(state.node, True)

    def on_vote_reply(self, message: VoteReply) -> None:
        """Count a vote or a pre-vote."""
        if self._is_awaited(message):
            self._take_vote(message.sender, message.granted)

    def _is_awaited(self, message: VoteReply) -> bool:
        """Return True if the reply belongs to the election or pre-vote that is in progress."""
        state = self._state
        if message.pre:
            term = state.term + 1 if message.granted else state.term
            return state.role is PRE_CANDIDATE and message.term == term
        return state.role is CANDIDATE and message.term == state.term

    def _take_vote(self, member: str, granted: bool) -> None:
        """Count a vote or a pre-vote, and change the role once the outcome is decided."""
        state = self._state
        state.votes.setdefault(member, granted)
        tally = quorum.count(state.log.configuration, state.votes)
        if tally is OPEN:
            return
        if tally is LOST:
            state.become_follower(state.term, None)
        elif state.role is PRE_CANDIDATE:
            self._start_election(transfer=False)
        else:
            state.become_leader()
            self._lead()

    # --- voting ---

    def on_vote_request(self, message: VoteRequest) -> None:
        """Reply to a request for a vote or a pre-vote."""
        state = self._state
        if message.term > state.term:
            if self._is_protected(message):
                return
            if not message.pre:
                state.become_follower(message.term, None)
        granted = (
            self._may_vote(message)
            and self._is_up_to_date(message)
            and not self._is_promised(message)
        )
        if granted and not message.pre:
            self._grant(message)
        else:
            # A granted pre-vote carries the candidate's next term, a rejection this member's term.
            term = message.term if granted else state.term
            state.outbox.send(VoteReply(state.node, message.sender, term, granted, message.pre))

    def _grant(self, message: VoteRequest) -> None:
        state = self._state
        state.vote_for(message.sender)
        state.elapsed = 0
        state.outbox.promise(VoteReply(state.node, message.sender, state.term, True))

    def _is_protected(self, message: VoteRequest) -> bool:
        """Return True if this election would disturb a leader, or a possible leader."""
        state = self._state
        settings = state.settings
        if message.transfer:
            return False
        if self._is_promised(message):
            return True
        return (
            settings.check_quorum
            and state.leader is not None
            and state.elapsed < settings.election_ticks
        )

    def _is_promised(self, message: VoteRequest) -> bool:
        """Return True if a leader may hold a lease because this member has promised to take part in
        no election. The promise outlasts the term in which it was given, and a restart of this
        member.
        """
        state = self._state
        settings = state.settings
        if not settings.lease_reads or message.transfer:
            return False
        return state.ticks - state.leader_heard_at < settings.election_ticks

    def _may_vote(self, message: VoteRequest) -> bool:
        """A member votes once in a term, and not at all if the term has a leader."""
        state = self._state
        if message.pre and message.term > state.term:
            return True
        if state.vote is not None:
            return state.vote == message.sender
        return state.leader is None

    def _is_up_to_date(self, message: VoteRequest) -> bool:
        """Return True if the log of the candidate is at least as up to date (paper, 5.4.1)."""
        return self._state.log.is_behind(message.last_index, message.last_term)
