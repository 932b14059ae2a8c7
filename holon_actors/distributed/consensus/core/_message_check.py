"""Rejects messages that no correct member of this group sends, before the messages change anything.
The usual causes are a lost or exchanged disk, a name that was given twice, or a bug.

A sender outside of the configuration is not rejected for that: a newer configuration may have it.
"""

from collections.abc import Callable
from typing import Any, Final

from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    SnapshotChunk,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from holon_actors.distributed.consensus.core.reasons import (
    CONFLICTS_WITH_COMMITTED,
    FROM_THE_FUTURE,
    IMPOSSIBLE_TERM,
    MALFORMED,
    MISADDRESSED,
    OWN_NAME,
    SECOND_LEADER,
)

_TERM_MAX: Final = 1 << 62  # at a million elections a second, a hundred thousand years


class MessageCheck:
    """Checks incoming messages."""

    __slots__ = ("_checks", "_state")

    def __init__(self, state: CoreState) -> None:
        self._state = state
        self._checks: dict[type, Callable[[Any], str | None]] = {
            AppendRequest: self._append_request,
            AppendReply: self._append_reply,
            Heartbeat: self._heartbeat,
            HeartbeatReply: self._heartbeat_reply,
            SnapshotChunk: self._snapshot_chunk,
            TimeoutNow: self._from_leader,
            VoteRequest: self._vote_request,
            VoteReply: self._vote_reply,
        }

    def rejection(self, message: Message) -> str | None:
        """Return the reason to reject a message, or None to accept it. The fields of a message from
        an earlier term are not checked, as they have no effect.
        """
        state = self._state
        term = message.term
        if message.to != state.node:
            return MISADDRESSED
        if message.sender == state.node:
            return OWN_NAME
        if term != state.term:
            if not 0 <= term < _TERM_MAX:
                return IMPOSSIBLE_TERM
            if term < state.term:
                return None
        check = self._checks.get(type(message))
        return None if check is None else check(message)

    # --- from a leader ---

    def _from_leader(self, message: Any) -> str | None:
        """A term has one leader (paper, 5.2)."""
        state = self._state
        if message.term == 0:
            return IMPOSSIBLE_TERM
        if message.term > state.term or state.leader is None or state.leader == message.sender:
            return None
        return SECOND_LEADER

    def _append_request(self, message: AppendRequest) -> str | None:
        return (
            self._from_leader(message) or self._shape(message) or self._against_committed(message)
        )

    def _shape(self, message: AppendRequest) -> str | None:
        """Only the first and last entry are checked, as a leader sends a slice of its log."""
        entries = message.entries
        previous = message.previous_index
        if previous < 0 or message.commit < 0 or message.previous_term > message.term:
            return MALFORMED
        if not entries:
            return None
        first = entries[0]
        last = entries[-1]
        if first.index != previous + 1 or last.index != previous + len(entries):
            return MALFORMED
        if not message.previous_term <= first.term <= last.term <= message.term:
            return MALFORMED
        return None

    def _against_committed(self, message: AppendRequest) -> str | None:
        """A leader has all committed entries (paper, 5.4), so a conflict with one is impossible."""
        log = self._state.log
        previous = message.previous_index
        if previous > log.commit:
            return None
        if self._conflicts(previous, message.previous_term):
            return CONFLICTS_WITH_COMMITTED
        for entry in message.entries[: log.commit - previous]:
            if self._conflicts(entry.index, entry.term):
                return CONFLICTS_WITH_COMMITTED
        return None

    def _conflicts(self, index: int, term: int) -> bool:
        log = self._state.log
        return index >= log.compacted_index and log.term_at(index) != term

    def _heartbeat(self, message: Heartbeat) -> str | None:
        """A heartbeat's commit index is at most the index that this member has acknowledged."""
        if message.commit > self._state.log.last_index:
            return self._from_leader(message) or FROM_THE_FUTURE
        return self._from_leader(message)

    def _snapshot_chunk(self, message: SnapshotChunk) -> str | None:
        meta = message.meta
        end = message.offset + len(message.data)
        if meta.index < 1 or not 0 < meta.term <= message.term or message.offset < 0:
            return MALFORMED
        is_empty_before_end = end == message.offset and end < meta.size
        if end > meta.size or is_empty_before_end:
            return MALFORMED
        return self._from_leader(message)

    # --- to a leader ---

    def _append_reply(self, message: AppendReply) -> str | None:
        if message.term > self._state.term or self._state.leader_state is None:
            return None
        return FROM_THE_FUTURE if message.index > self._state.log.last_index else None

    def _heartbeat_reply(self, message: HeartbeatReply) -> str | None:
        leader_state = self._state.leader_state
        if message.term > self._state.term or leader_state is None:
            return None
        return FROM_THE_FUTURE if message.round > leader_state.round else None

    # --- in elections ---

    def _vote_request(self, message: VoteRequest) -> str | None:
        if message.term == 0:
            return IMPOSSIBLE_TERM
        return MALFORMED if message.last_term > message.term else None

    def _vote_reply(self, message: VoteReply) -> str | None:
        """A vote is for the term of its request, and that term was durable before the request was
        sent. A pre-vote may be the reply to a request from before a restart.
        """
        if message.granted and not message.pre and message.term > self._state.term:
            return FROM_THE_FUTURE
        return None
