"""Counts the ticks that the core of a member has to get.

The core measures the lease of a leader in ticks, and a timer is late, or skips ticks, when the
process was paused or the event loop was busy. So a leader whose reads use leases gets every tick,
and gets the missing ones before the next such read. All other members get one tick each time that
the timer fires: after a pause, their leader has time to send a heartbeat.

Invariant: the time up to which ticks are counted is never ahead of the clock. If it were, as after
a late tick of a follower that becomes the leader, a lease would last longer than the core assumes.

The *core* is the pure Raft algorithm (`core/`). A *tick* is its unit of time. A *lease* is the time
after a confirmed heartbeat in which no other leader can be elected, so that the leader may serve
reads alone.
"""

# A timer that fires on time may be early by the clock, by up to this share of a tick.
_ROUNDING = 0.01


class TickCounter:
    """The ticks of one member. Times are in seconds, by the clock of the member; `now` is the time
    of the start.
    """

    __slots__ = ("_counted_to", "_tick_s")

    def __init__(self, tick_s: float, now: float) -> None:
        self._tick_s = tick_s
        self._counted_to = now

    def at_timer(self, now: float, every: bool) -> int:
        """Return the number of ticks that the core has to get when the timer fires: one, or with
        `every` as many as are missing. Those that a read has counted before are not counted again.
        """
        if not every:
            self._counted_to = now
            return 1
        return self._count(now, _ROUNDING)

    def before_read(self, now: float) -> int:
        """Return the number of ticks that the core has to get before a read by lease."""
        return self._count(now, 0.0)

    def _count(self, now: float, rounding: float) -> int:
        count = int((now - self._counted_to) / self._tick_s + rounding)
        self._counted_to = min(self._counted_to + count * self._tick_s, now)
        return count
