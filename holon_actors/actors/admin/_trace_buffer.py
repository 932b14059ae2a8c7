"""Holds the records of one `holon trace` until its client reads them.

A busy system must not be slowed down or filled up by a trace. So at most `_CAPACITY` records wait
to be read, at most `_PER_SECOND` are accepted per second, and the rest are only counted. Each read
renews the trace's *lease*: a trace that nobody reads for `LEASE_S` seconds ends. The caller passes
in the time.
"""

from collections import deque
from dataclasses import dataclass

from holon_actors.actors.admin.messages import TraceBatch, TraceRecord
from holon_actors.util.throttle import Throttle

LEASE_S = 10.0
_CAPACITY = 5_000
_PER_SECOND = 2_000


@dataclass(frozen=True, slots=True)
class Seen:
    """A stored record, with the time of the message instead of its age."""

    at: float
    sender: str
    recipient: str
    verb: str
    message: str
    outcome: str
    took_s: float | None

    def record(self, now: float) -> TraceRecord:
        """Return the record for a client that reads at the time `now`."""
        age = max(0.0, now - self.at)
        return TraceRecord(
            age, self.sender, self.recipient, self.verb, self.message, self.outcome, self.took_s
        )


class TraceBuffer:
    """The records of a trace of the actors at and under `path`."""

    def __init__(self, number: int, path: str, now: float) -> None:
        self.number = number
        self.path = path.rstrip("/") or "/"
        self._unread: deque[Seen] = deque()
        self._dropped = 0
        self._read_at = now
        self._throttle = Throttle(_PER_SECOND)

    def covers(self, path: str) -> bool:
        """Return True if the trace covers the actor at `path`."""
        return self.path == "/" or path == self.path or path.startswith(f"{self.path}/")

    def admits(self, now: float) -> bool:
        """Return True if the buffer accepts another record; otherwise count the record as dropped.

        Called before a record is made, as making a record costs more than rejecting it.
        """
        if self._throttle.admit(now) and len(self._unread) < _CAPACITY:
            return True
        self._dropped += 1
        return False

    def put(self, seen: Seen) -> None:
        """Add a record that `admits` has accepted."""
        self._unread.append(seen)

    def read(self, now: float, actors: int) -> TraceBatch:
        """Return the records since the last read, and renew the lease."""
        self._read_at = now
        records = [self._unread.popleft().record(now) for _ in range(len(self._unread))]
        dropped, self._dropped = self._dropped, 0
        return TraceBatch(records, dropped, actors)

    def is_over(self, now: float) -> bool:
        """Return True if no client has read the trace for `LEASE_S` seconds."""
        return now - self._read_at > LEASE_S
