"""Finds out when the other voters may have decided something without this one.

A voter is *isolated* when it wakes up after the time of a revocation, and while it has not seen
most voters alive for the time of a lease. Meanwhile the others may have revoked a host that it
still lists, and may have been replaced by voters that it has never met. So it passes no such host
on. And if it then learns that most voters are gone, it must not take itself for the whole cluster.

That doubt ends if all other voters have sent it a *farewell*, the notice of their own leave. They
then still took it for a voter, so it would be the whole cluster if their successors had not joined.
"""

import math

from holon_actors.actors.keyed.core.environment import Members, NodeId, Times


class Isolation:
    """What one voter knows of its contact with the others."""

    def __init__(self, times: Times, now: float) -> None:
        self._times = times
        self._saw_majority_at = now
        self._isolated_at = -math.inf
        self._earlier_voters: tuple[NodeId, ...] = ()  # These were present before the isolation.

    def detect(self, members: Members, gap_s: float, now: float) -> bool:
        """Return whether the voter is isolated. It has last run `gap_s` ago."""
        if members.are_most_voters_alive:
            self._saw_majority_at = now
        is_in_minority = now > self._saw_majority_at + self._times.lease_s
        is_isolated = is_in_minority or gap_s > self._times.revocation_s
        if is_isolated:
            self._isolated_at = now
        return is_isolated

    def detect_lost_majority(self, members: Members, now: float) -> bool:
        """Return True once, if most voters have gone during an isolation or soon after it."""
        is_recent = now <= self._isolated_at + self._times.revocation_s
        has_lost_majority = is_recent and members.has_lost_majority(self._earlier_voters)
        if has_lost_majority or not is_recent:
            self._earlier_voters = members.voters
        return has_lost_majority

    def detect_farewells(self, members: Members) -> bool:
        """Return whether all other voters from before the isolation have left with a farewell."""
        others = set(self._earlier_voters) - {members.me}
        return members.me in self._earlier_voters and bool(others) and others <= members.farewells

    def note_down_by_hand(self) -> None:
        """Take the operator's word that the voters which are gone have no successors."""
        self._earlier_voters = ()
