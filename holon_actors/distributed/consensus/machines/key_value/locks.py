"""Locks, the leases in line for them, and fencing tokens. Pure.

A fencing token (Kleppmann, "How to do distributed locking", 2016) is larger than all earlier ones.
So the resource guarded by a lock can reject a holder that has lost the lock without knowing it.

A lock is held by a *lease*, a timer that its client keeps renewing, which is known here only by its
number. The *line* of a lock is the leases that wait for it, in order.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any


@dataclass(slots=True)
class Lock:
    """A lock that is held. A lease is in line at most once, and never while it holds the lock."""

    lease: int
    token: int
    waiting: dict[int, None] = field(default_factory=dict)


class Locks:
    """The held locks by name. `_names` has the names of the locks that each lease holds or waits
    for. `on_change` is called with each lease that leaves a lock or its line.
    """

    def __init__(self) -> None:
        self._locks: dict[str, Lock] = {}
        self._names: dict[int, dict[str, None]] = {}
        self.last_token = 0
        self.on_change: Callable[[int], None] = lambda _: None

    def get(self, name: str) -> Lock | None:
        """Return a lock, or None if it is free."""
        return self._locks.get(name)

    def of_lease(self, lease: int) -> list[str]:
        """Return the sorted names of the locks that a lease holds or waits for."""
        return sorted(self._names.get(lease, ()))

    def acquire(self, name: str, lease: int) -> int:
        """Acquire a lock or join the line. Returns the token, or 0 in line."""
        self._names.setdefault(lease, {})[name] = None
        lock = self._locks.get(name)
        if lock is None:
            lock = self._locks[name] = Lock(lease, self._next_token())
        if lock.lease == lease:
            return lock.token
        lock.waiting[lease] = None
        return 0

    def ticket(self, name: str, lease: int) -> int | None:
        """Return the token if the lease holds the lock, 0 if it waits in line, else None."""
        lock = self._locks.get(name)
        if lock is None:
            return None
        if lock.lease == lease:
            return lock.token
        return 0 if lease in lock.waiting else None

    def release(self, name: str, lease: int) -> bool:
        """Pass a lock on to the next lease in line, or leave the line. Returns False if the lease
        had neither the lock nor a position in line.
        """
        lock = self._locks.get(name)
        if lock is None or self.ticket(name, lease) is None:
            return False
        self._forget_name(name, lease)
        self.on_change(lease)
        if lock.lease == lease:
            self._pass_on(name, lock)
        else:
            del lock.waiting[lease]
        return True

    def release_all(self, lease: int) -> None:
        """Release all locks of a lease in the order of their names: tokens must not depend on the
        replica's own history.
        """
        for name in self.of_lease(lease):
            self.release(name, lease)

    def _pass_on(self, name: str, lock: Lock) -> None:
        next_lease = next(iter(lock.waiting), None)
        if next_lease is None:
            del self._locks[name]
            return
        del lock.waiting[next_lease]
        self.on_change(next_lease)
        lock.lease = next_lease
        lock.token = self._next_token()

    def _next_token(self) -> int:
        self.last_token += 1
        return self.last_token

    def _forget_name(self, name: str, lease: int) -> None:
        names = self._names[lease]
        del names[name]
        if not names:
            del self._names[lease]

    def state(self) -> dict[str, Any]:
        """Return the locks for a snapshot."""
        locks = [
            [name, lock.lease, lock.token, list(lock.waiting)] for name, lock in self._locks.items()
        ]
        return {"locks": locks, "token": self.last_token}

    @classmethod
    def of_state(cls, state: dict[str, Any]) -> Locks:
        """Restore the locks from a snapshot."""
        locks = cls()
        locks.last_token = state["token"]
        for name, lease, token, waiting in state["locks"]:
            locks._locks[name] = Lock(lease, token, dict.fromkeys(waiting))
            for holder_or_waiter in (lease, *waiting):
                locks._names.setdefault(holder_or_waiter, {})[name] = None
        return locks
