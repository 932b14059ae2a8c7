"""Leases and their deadlines, by the time in the log. Pure.

A lease ends at its deadline unless it is extended. The deadlines are in a heap. Extending or ending
a lease leaves its old deadline in the heap, where it is skipped later.

A *lease* is a timer that a client has to renew within its *ttl* (time to live). When it ends, the
store deletes the keys and releases the locks that belong to it.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from typing import Any

from holon_actors.distributed.consensus.machines.key_value.errors import LeaseNotFound

# Outdated deadlines are removed when they are more than this number.
_OUTDATED_MIN = 64


@dataclass(slots=True)
class KeyLease:
    """A lease. It ends at `deadline`, in seconds of the log's time, unless it is extended."""

    number: int
    ttl: float
    deadline: float
    keys: dict[str, None] = field(default_factory=dict)


class Leases:
    """The leases that have not ended.

    Invariant: the deadline of every lease is in `_deadlines`, perhaps beside outdated deadlines of
    leases that were extended or have ended. Numbers are never used again.
    """

    def __init__(self) -> None:
        self._leases: dict[int, KeyLease] = {}
        self._deadlines: list[tuple[float, int]] = []
        self.last = 0  # the number of the last lease granted
        self._now = 0.0

    def __len__(self) -> int:
        return len(self._leases)

    def get(self, number: int) -> KeyLease:
        """Return a lease. Raises `LeaseNotFound`."""
        lease = self._leases.get(number)
        if lease is None:
            raise LeaseNotFound(number)
        return lease

    def find(self, number: int) -> KeyLease | None:
        """Return a lease, or None if it has ended."""
        return self._leases.get(number)

    def grant(self, ttl: float) -> int:
        """Create a lease and return its number."""
        self.last += 1
        lease = self._leases[self.last] = KeyLease(self.last, ttl, self._now + ttl)
        self._push_deadline(lease)
        return self.last

    def keep(self, number: int) -> float:
        """Extend a lease by its full ttl, and return the ttl. Raises `LeaseNotFound`."""
        lease = self.get(number)
        lease.deadline = self._now + lease.ttl
        self._push_deadline(lease)
        return lease.ttl

    def end(self, number: int) -> KeyLease:
        """Remove a lease and return it. Raises `LeaseNotFound`."""
        lease = self.get(number)
        del self._leases[number]
        return lease

    def remaining(self, lease: KeyLease) -> float:
        """Return the seconds left, as of the last call of `advance`."""
        return max(0.0, lease.deadline - self._now)

    def deadline(self) -> float | None:
        """Return the next time for which `advance` has something to do, or None without leases."""
        while self._deadlines and not self._is_current(*self._deadlines[0]):
            heappop(self._deadlines)
        return self._deadlines[0][0] if self._deadlines else None

    def advance(self, now: float) -> list[KeyLease]:
        """Set the time to `now`, in seconds; an earlier time than before is ignored. Ends the
        expired leases and returns them, the earliest deadline first.
        """
        self._now = max(self._now, now)
        expired = []
        while self._deadlines and self._deadlines[0][0] <= self._now:
            deadline, number = heappop(self._deadlines)
            if self._is_current(deadline, number):
                expired.append(self.end(number))
        return expired

    def _push_deadline(self, lease: KeyLease) -> None:
        heappush(self._deadlines, (lease.deadline, lease.number))
        # A long lease that is extended often leaves an outdated deadline each time.
        if len(self._deadlines) > 2 * len(self._leases) + _OUTDATED_MIN:
            self._rebuild(self._leases.values())

    def _is_current(self, deadline: float, number: int) -> bool:
        lease = self._leases.get(number)
        return lease is not None and lease.deadline == deadline

    def _rebuild(self, leases: Iterable[KeyLease]) -> None:
        self._deadlines = [(lease.deadline, lease.number) for lease in leases]
        heapify(self._deadlines)

    def state(self) -> dict[str, Any]:
        """Return the leases for a snapshot, without their keys: a key is stored with its lease."""
        leases = [[lease.number, lease.ttl, lease.deadline] for lease in self._leases.values()]
        return {"leases": leases, "lease": self.last, "now": self._now}

    @classmethod
    def of_state(cls, state: dict[str, Any]) -> Leases:
        """Restore the leases from a snapshot."""
        leases = cls()
        leases.last = state["lease"]
        leases._now = state["now"]
        leases._leases = {
            number: KeyLease(number, ttl, deadline) for number, ttl, deadline in state["leases"]
        }
        leases._rebuild(leases._leases.values())
        return leases
