"""The group's time, as estimated by a member. Pure.

The leader puts stamps of the group's time into the log. A follower adds the time on its own clock
since the last stamp, so it is never ahead of the leader. After a change of leaders or a restart,
the time continues from the last stamp in the log. A leader counts on from the start of its
leadership, as its own stamps are applied with a delay. Time that no member has counted is lost: a
lease may last longer, but never shorter.
"""


class GroupClock:
    """Seconds since the group was founded. `local` is always the time on this member's clock."""

    __slots__ = ("_observed_at", "_stamp")

    def __init__(self, stamp: float, local: float) -> None:
        self._stamp = stamp
        self._observed_at = local

    def now(self, local: float) -> float:
        """Return the group's time."""
        return self._stamp + max(0.0, local - self._observed_at)

    def observe(self, stamp: float, local: float, leads: bool) -> None:
        """Take an applied stamp. `leads` is True if this member is the leader, which makes the
        stamps.
        """
        if not leads or stamp > self.now(local):
            self._stamp = stamp
            self._observed_at = local
