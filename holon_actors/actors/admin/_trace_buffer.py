"""Holds the records of one `holon trace` until its client reads them.

A busy system must not be slowed down or filled up by a trace. So at most `_CAPACITY` records wait
to be read, at most `_PER_SECOND` are accepted per second, and the rest are only counted. Each read
renews the trace's *lease*: a trace that nobody reads for `LEASE_S` seconds ends. The caller passes
in the time.
"""

from dataclasses import replace

from holon_actors.actors.admin.messages import TraceBatch, TraceRecord
from holon_actors.util.throttle import Throttle

LEASE_S = 10.0
_CAPACITY = 5_000
_PER_SECOND = 2_000


class TraceBuffer:
    """The records of a trace of the actors at and under `path`."""

    def __init__(self, number: int, path: str, now: float) -> None:
        self.number = number
        self.path = path.rstrip("/") or "/"
        # Each record with the time of its message, from which `read` computes its age.
        self._unread: list[tuple[float, TraceRecord]] = []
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

    def put(self, record: TraceRecord, now: float) -> None:
        """Add a record that `admits` has accepted."""
        self._unread.append((now, record))

    def read(self, now: float, actors: int) -> TraceBatch:
        """Return the records since the last read, and renew the lease."""
        self._read_at = now
        records = [replace(record, age_s=max(0.0, now - at)) for at, record in self._unread]
        self._unread.clear()
        dropped, self._dropped = self._dropped, 0
        return TraceBatch(records, dropped, actors)

    def is_over(self, now: float) -> bool:
        """Return True if no client has read the trace for `LEASE_S` seconds."""
        return now - self._read_at > LEASE_S
