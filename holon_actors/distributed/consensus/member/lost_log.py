"""Detects that this member has lost log entries from its disk.

The commit index in a heartbeat is never higher than the last entry that its receiver has
acknowledged. So if that index is beyond the end of this member's log, entries are missing here.

A member without its acknowledged entries has also forgotten its votes, and could help to elect a
leader that lacks committed entries. A single heartbeat is no proof, as it may be forged. The loss
counts as certain once such heartbeats have kept coming for an election timeout.
"""

from collections.abc import Callable

from holon_actors.distributed.consensus.core.effects import RejectedMessage
from holon_actors.distributed.consensus.core.messages import Heartbeat
from holon_actors.distributed.consensus.core.reasons import FROM_THE_FUTURE
from holon_actors.distributed.consensus.errors import LogLost
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.storage import GroupLog


def log_lost(member_state: MemberState, reason: str) -> LogLost:
    """Return the error with which the member stops, and mark the directory as lost. The mark
    remains after a restart, when the member may reach only members that do not know of the loss.
    Raises `StoreBroken`.
    """
    member_state.log.establish(member_state.node, _LOST_MARK)
    member_state.log.sync_then(lambda error: None)  # the member stops even if the sync fails
    return LogLost(member_state.group, member_state.node, reason)


def check_log(log: GroupLog, node: str) -> None:
    """Check that the directory was not marked as lost. Raises `LogLost`."""
    if log.established.get(node) == _LOST_MARK:
        raise LogLost(log.name, node, "the other members reported this in an earlier run")


class LostLog:
    """Looks for proof of a lost log in the messages that the core has rejected."""

    __slots__ = ("_clock", "_last_at", "_leader", "_member_state", "_since")

    def __init__(self, member_state: MemberState, clock: Callable[[], float]) -> None:
        self._member_state = member_state
        self._clock = clock
        # The name and term of the leader whose heartbeats are ahead of the log, and the times of
        # the first and the last such heartbeat.
        self._leader = ("", 0)
        self._since = self._last_at = 0.0

    def look(self, rejected: RejectedMessage) -> None:
        """Check a rejected message. Raises `LogLost` once the loss is certain."""
        heartbeat = rejected.message
        member_state = self._member_state
        now = self._clock()
        if type(heartbeat) is not Heartbeat or rejected.reason != FROM_THE_FUTURE:
            return
        members = member_state.configuration.members
        if members and heartbeat.sender not in members:
            return  # an unknown node must not be able to stop a member
        leader = (heartbeat.sender, heartbeat.term)
        if leader != self._leader or now - self._last_at > member_state.settings.election_s:
            self._leader = leader
            self._since = now
        self._last_at = now
        if now - self._since >= member_state.settings.election_s:
            last = member_state.core.status().last_index
            reason = f"the log had reached entry {heartbeat.commit}, but now ends at entry {last}"
            raise log_lost(member_state, reason)


_LOST_MARK = 0  # a directory id that no directory has
