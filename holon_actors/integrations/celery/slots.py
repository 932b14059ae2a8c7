"""Counts the free slots of Celery's worker, and notices when it cannot use its prefetch. No I/O.

A *slot* is a process, thread or greenlet of the pool. A task needs one from its claim to its end,
except while Celery holds it back, as for a rate limit.

The store's thread claims tasks, and the worker's thread *receives* them. That thread is *blocked*
during a soft shutdown, and while the pool solo, gevent or eventlet is full. It would then take
nothing from Redis, so the tasks that it has not received go back to their queues.
"""

import math
from collections.abc import Hashable

_BLOCKED_AFTER_S = 0.5
_SHORT_TASK_S = 0.1  # Only for such tasks does a prefetch save a notable share of the time.


class Slots[Task: Hashable]:
    """Any thread may call its methods. It has no lock, as signal handlers call them too."""

    def __init__(self, *, blocks_when_full: bool) -> None:
        self.is_blocked = False
        self.is_prefetch_useful = True
        self._blocks_when_full = blocks_when_full
        self._claimed_at: dict[Task, float] = {}  # Of the tasks that are not received yet.
        self._received_at: dict[Task, float] = {}
        self._last_received_at = -math.inf

    def free_among(self, pool_size: int) -> int:
        """Return the number of slots that no task needs."""
        return max(pool_size - len(self._claimed_at) - len(self._received_at), 0)

    def note_claim(self, task: Task, now: float) -> None:
        """Reserve a slot for a task."""
        self._claimed_at[task] = now

    def note_receipt(self, task: Task, now: float) -> None:
        """Note that the worker's thread or the pool has got a task."""
        self._last_received_at = now
        self._received_at[task] = now
        self._claimed_at.pop(task, None)

    def free(self, task: Task, now: float) -> None:
        """Free the slot of a task, if it has one."""
        self._claimed_at.pop(task, None)
        if now - self._received_at.pop(task, -math.inf) < _SHORT_TASK_S:
            self.is_prefetch_useful = True

    def check_blocked(self, now: float) -> list[Task]:
        """Set `is_blocked` if tasks have waited in vain, and return those that must go back."""
        claimed_at = self._claimed_at.copy()
        waiting_since = max(min(claimed_at.values(), default=now), self._last_received_at)
        if now - waiting_since < _BLOCKED_AFTER_S:
            return []
        self.is_blocked = True
        if self._blocks_when_full:
            # Otherwise each long task would cause the same claims and releases again.
            self.is_prefetch_useful = False
        return list(claimed_at)
