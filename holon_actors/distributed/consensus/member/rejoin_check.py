"""Detects that a member that was started to join a group had a log in that group before.

Such a member has an emptied directory, and `join=True` is left in its start command. A leader would
detect that, but the loss may be the reason why nobody leads. So when a member of `members=` asks
for its vote, this member sends a handshake to all of `members=`. Those that know it by another
directory id object.

The objection of one member is no proof: it may have been away while this member was removed, to be
added again. One reply without an objection therefore settles the matter. If there are objections
only, for an election timeout, the member stops. The directory is not marked as lost, so if the
member was removed after all, it can be started again once the group has a leader.

A *directory id* is a random number that identifies one data directory of a member. The others
record it during the handshake (`handshake.py`).
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef
from holon_actors.distributed.consensus.client.request_sender import member_address
from holon_actors.distributed.consensus.errors import LogLost
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.peers import elsewhere
from holon_actors.distributed.consensus.wire.message_fields import can_be_name
from holon_actors.distributed.consensus.wire.peer_messages import (
    LOST_LOG,
    PROTOCOL,
    Greeted,
    MemberHandshake,
)

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

_LOST_LOG_REASON = (
    "recorded that it had a log in another directory, and there is no leader to confirm that (if"
    " the member has been removed since, restart it once there is a leader)"
)


class RejoinCheck:
    """The check of one member, whose actor is `me`."""

    __slots__ = ("_group_id", "_me", "_member_state", "_objected_at", "_system")

    def __init__(self, member_state: MemberState, system: ActorSystem, me: ActorRef[Any]) -> None:
        self._member_state = member_state
        self._system = system
        self._me = me
        self._group_id = 0  # the group id that the handshakes were sent with
        # When the first member objected; None if none has, infinite once a member has not objected.
        self._objected_at: float | None = None

    def ask(self, group_id: int, name: str, sender: ActorRef[Any] | None) -> None:
        """Send the handshake to all of `members=`, as member `name` of a group wants a vote. Other
        senders are ignored: they may be left from another group.
        """
        if not self._is_listed(name, sender):
            return
        member_state = self._member_state
        if group_id != self._group_id:
            self._group_id = group_id
            self._objected_at = None
        handshake = MemberHandshake(
            member_state.node, group_id, member_state.log.folder_id, False, 0, False, PROTOCOL
        )
        for other, url in member_state.listed.items():
            if other != member_state.node:
                address = member_address(member_state.group, other, url)
                self._system.ref(address).tell(handshake, self._me)

    def take(self, reply: Greeted, sender: ActorRef[Any] | None) -> None:
        """Process the reply of a member. Raises `LogLost` once the loss is certain."""
        member_state = self._member_state
        name = reply.node
        if (
            member_state.configuration.members
            or (reply.group_id, reply.folder_id) != (self._group_id, member_state.log.folder_id)
            or not self._is_listed(name, sender)
        ):
            return
        now = self._system.clock()
        if reply.objection != LOST_LOG:
            self._objected_at = math.inf
        elif self._objected_at is None:
            self._objected_at = now
        elif now - self._objected_at >= member_state.settings.election_s:
            raise LogLost(member_state.group, member_state.node, f"{name} {_LOST_LOG_REASON}")

    def _is_listed(self, name: str, sender: ActorRef[Any] | None) -> bool:
        url = self._member_state.listed.get(name) if can_be_name(name) else None
        if url is None or sender is None or name == self._member_state.node:
            return False
        address = member_address(self._member_state.group, name, url)
        return not elsewhere(address.endpoint, sender.address.endpoint)
