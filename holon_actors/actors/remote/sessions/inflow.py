"""Tells from a connection's count of received bytes whether data is arriving.

On a slow link one packet can take many seconds, and all pings wait behind it. Its bytes show that
the peer is alive. But a few bytes arrive even from a peer whose event loop is blocked, because the
transport exchanges pings of its own.
"""

import math
from dataclasses import dataclass

# An upper bound for the encrypted pings of a session and its transport, in one interval of pings.
_PING_BYTES = 256


@dataclass(slots=True, eq=False)
class Inflow:
    """Compares each reading of the count with the one before."""

    read_at: float = -math.inf
    _received_bytes: int = 0

    def has_grown(self, received_bytes: int, now: float, ping_s: float) -> bool:
        """Take a reading. Returns whether more than pings has arrived since the last one."""
        ping_intervals = 1 + (now - self.read_at) / ping_s
        new_bytes = received_bytes - self._received_bytes
        self.read_at = now
        self._received_bytes = received_bytes
        return new_bytes > ping_intervals * _PING_BYTES
