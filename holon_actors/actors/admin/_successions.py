"""Finds the members that are down, and in whose place another one has started.

A node that restarts on another port is a new member, so the cluster lists the old one for an hour.
Several members may share a name. So only one that has joined after the loss counts as a successor.
"""

from collections.abc import Sequence

from holon_actors.actors.cluster.events import (
    Member,
    MemberDown,
    MemberEvent,
    MemberJoined,
    MemberRecovered,
    MemberSuspected,
)

# A loss is noticed only so many heartbeats later. Some nodes hear of no suspicion before a verdict.
_NOTICE_BEATS = {MemberSuspected: 3, MemberDown: 12}
_MEMBERS_MAX = 2_000


class Successions:
    """When each member has joined, and since when it has been lost, by its address."""

    def __init__(self, heartbeat_s: float) -> None:
        self._heartbeat_s = heartbeat_s
        self._joined_at: dict[str | None, float] = {}
        self._lost_at: dict[str | None, float] = {}

    def note(self, event: MemberEvent, now: float) -> None:
        """Note a change of a member."""
        address = event.member.address
        if isinstance(event, MemberJoined):
            self._joined_at[address] = now
        if isinstance(event, MemberJoined | MemberRecovered):
            self._lost_at.pop(address, None)
        elif isinstance(event, MemberSuspected | MemberDown):
            self._lost_at.setdefault(address, now - _NOTICE_BEATS[type(event)] * self._heartbeat_s)
        for times in (self._joined_at, self._lost_at):
            if len(times) > _MEMBERS_MAX:
                del times[next(iter(times))]

    def find_replaced(self, members: Sequence[Member]) -> set[str | None]:
        """Return the addresses of the replaced members. Each successor replaces one."""
        joined = [member for member in members if member.address in self._joined_at]
        joined.sort(key=lambda member: self._joined_at[member.address])
        down = [member for member in members if member.state == "down"]
        replaced = set()
        for lost in sorted(down, key=lambda member: self._lost_at.get(member.address, 0.0)):
            lost_at = self._lost_at.get(lost.address, 0.0)
            for member in joined:
                is_newer = member.name == lost.name and member.incarnation > lost.incarnation
                if is_newer and self._joined_at[member.address] >= lost_at:
                    joined.remove(member)
                    replaced.add(lost.address)
                    break
        return replaced
