"""Proposals of commands. Any member accepts them; a follower forwards them to the leader.

A message with proposals is sent once but may arrive twice. The leader therefore remembers a bounded
number of the messages of its term, and rejects messages of earlier terms. This makes duplicates
rare; the client sessions, above the core, make them harmless.

A *proposal* is a request number with the bytes of a command. It is *placed* once the leader has
appended it to its log, which does not mean that it is committed.
"""

from collections.abc import Sequence
from typing import Final

from holon_actors.distributed.consensus.core._leader_state import LeaderState
from holon_actors.distributed.consensus.core._replication import Replication
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.effects import Placed, RequestRejected
from holon_actors.distributed.consensus.core.entries import EntryKind
from holon_actors.distributed.consensus.core.inputs import Propose
from holon_actors.distributed.consensus.core.messages import ProposalReply, ProposalRequest
from holon_actors.distributed.consensus.core.reasons import (
    BUSY,
    NO_LEADER,
    NOT_A_MEMBER,
    NOT_LEADER,
    TOO_LARGE,
    TRANSFERRING,
)

_SEEN_MAX: Final = 4_096
_COMMAND: Final = EntryKind.COMMAND


class Proposals:
    """Appends proposals to the log, or rejects them with a reason."""

    __slots__ = ("_replication", "_state")

    def __init__(self, state: CoreState, replication: Replication) -> None:
        self._state = state
        self._replication = replication

    def on_propose(self, event: Propose) -> None:
        """Take proposals of this member."""
        state = self._state
        if state.leader_state is not None:
            placed, rejected = self._place(state.leader_state, event.proposals)
            state.outbox.reply_all([Placed(*placement) for placement in placed])
        elif state.leader is not None:
            rejected = self._forward(state.leader, event.proposals)
        else:
            for request, _ in event.proposals:
                state.outbox.reply(RequestRejected(request, NO_LEADER))
            return
        for request, reason in rejected:
            state.outbox.reply(RequestRejected(request, reason))

    def on_request(self, message: ProposalRequest) -> None:
        """Take proposals that a follower has forwarded."""
        state = self._state
        leader_state = state.leader_state
        if leader_state is None or message.term < state.term:
            self._reject_all(message, NOT_LEADER)
        elif not self._is_new(leader_state, message):
            pass  # The first copy of the message has been answered.
        elif message.sender not in leader_state.progress:
            self._reject_all(message, NOT_A_MEMBER)
        else:
            placed, rejected = self._place(leader_state, message.proposals)
            state.outbox.send(
                ProposalReply(state.node, message.sender, state.term, placed, tuple(rejected))
            )

    def on_reply(self, message: ProposalReply) -> None:
        """Take the leader's reply to forwarded proposals, even if the leader has changed since."""
        outbox = self._state.outbox
        forwarded = self._state.forwarded
        for request, index, term in message.placed:
            if forwarded.end_proposal(request):
                outbox.reply(Placed(request, index, term))
        for request, reason in message.refused:
            if forwarded.end_proposal(request):
                # The former leader may have appended an earlier copy of the message.
                outbox.reply(RequestRejected(request, reason, unknown=reason == NOT_LEADER))

    # --- at the leader ---

    def _place(
        self, leader_state: LeaderState, proposals: tuple[tuple[int, bytes], ...]
    ) -> tuple[tuple[tuple[int, int, int], ...], list[tuple[int, str]]]:
        """Append proposals. Returns the appended ones as (request, index, term), and the rejected
        ones with the reason.
        """
        first = self._state.log.last_index + 1
        term = self._state.term
        accepted, rejected = self._admit(leader_state, proposals)
        if accepted:
            self._replication.append(leader_state, _COMMAND, [data for _, data in accepted])
        placed = [(request, index, term) for index, (request, _) in enumerate(accepted, first)]
        return tuple(placed), rejected

    def _admit(
        self, leader_state: LeaderState, proposals: tuple[tuple[int, bytes], ...]
    ) -> tuple[Sequence[tuple[int, bytes]], list[tuple[int, str]]]:
        """Return the accepted proposals, most often all, and the rejected ones with the reason."""
        sizes = [len(data) for _, data in proposals]
        if self._all_within_limits(leader_state, sizes):
            leader_state.uncommitted_bytes += sum(sizes)
            return proposals, []
        accepted: list[tuple[int, bytes]] = []
        rejected: list[tuple[int, str]] = []
        for request, data in proposals:
            reason = self._rejection(leader_state, len(data))
            if reason is None:
                leader_state.uncommitted_bytes += len(data)
                accepted.append((request, data))
            else:
                rejected.append((request, reason))
        return accepted, rejected

    def _all_within_limits(self, leader_state: LeaderState, sizes: list[int]) -> bool:
        settings = self._state.settings
        return (
            leader_state.transfer is None
            and max(sizes, default=0) <= settings.proposal_bytes_max
            and leader_state.uncommitted_bytes + sum(sizes) <= settings.uncommitted_bytes_max
        )

    def _rejection(self, leader_state: LeaderState, size: int) -> str | None:
        settings = self._state.settings
        if size > settings.proposal_bytes_max:
            return TOO_LARGE
        if leader_state.transfer is not None:
            return TRANSFERRING
        uncommitted_bytes = leader_state.uncommitted_bytes
        if uncommitted_bytes and uncommitted_bytes + size > settings.uncommitted_bytes_max:
            return BUSY
        return None

    def _is_new(self, leader_state: LeaderState, message: ProposalRequest) -> bool:
        """Return True the first time that a message is seen, and remember it. A message is
        identified by its sender and its first request number.
        """
        if not message.proposals:
            return False
        first_request, _ = message.proposals[0]
        key = (message.sender, first_request)
        if key in leader_state.recent_forwards:
            return False
        leader_state.recent_forwards[key] = None
        if len(leader_state.recent_forwards) > _SEEN_MAX:
            del leader_state.recent_forwards[next(iter(leader_state.recent_forwards))]
        return True

    def _reject_all(self, message: ProposalRequest, reason: str) -> None:
        state = self._state
        rejected = tuple((request, reason) for request, _ in message.proposals)
        state.outbox.send(ProposalReply(state.node, message.sender, state.term, (), rejected))

    # --- at a follower ---

    def _forward(
        self, leader: str, proposals: tuple[tuple[int, bytes], ...]
    ) -> list[tuple[int, str]]:
        """Forward proposals to the leader. Returns the rejected ones with the reason."""
        state = self._state
        accepted: list[tuple[int, bytes]] = []
        rejected: list[tuple[int, str]] = []
        for request, data in proposals:
            reason = self._forward_rejection(len(data))
            if reason is not None:
                rejected.append((request, reason))
                continue
            state.forwarded.add_proposal(request, len(data), state.ticks)
            accepted.append((request, data))
        if accepted:
            state.outbox.send(ProposalRequest(state.node, leader, state.term, tuple(accepted)))
        return rejected

    def _forward_rejection(self, size: int) -> str | None:
        settings = self._state.settings
        forwarded_bytes = self._state.forwarded.size
        if size > settings.proposal_bytes_max:
            return TOO_LARGE
        if forwarded_bytes and forwarded_bytes + size > settings.uncommitted_bytes_max:
            return BUSY
        return None
