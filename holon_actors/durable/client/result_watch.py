"""Blocking waits for the notification that some job has finished."""

import threading
import time
from collections.abc import Callable

from holon_actors.persistence.rows import topics
from holon_actors.storage.notifications import MISSED, can_notify
from holon_actors.storage.store import Store

_BUSY = topics.busy(topics.RESULTS)
_BUSY_POLL_S = 0.01


class ResultWatch:
    """Lets a thread that polls for a result sleep until one may have been stored. It listens from
    its first `sleep` until `close`.
    """

    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._is_notified = threading.Event()
        self._busy_until = 0.0  # Until this time, a busy writer sends no notifications.
        self._stop: Callable[[], None] | None = None

    def sleep(self, at_least_s: float, at_most_s: float) -> None:
        """Sleep until a notification has come since the last call."""
        if self._stop is None and can_notify(self._store):
            self._stop = self._store.listen(self._receive)
        if self._clock() < self._busy_until:
            at_most_s = min(at_most_s, max(at_least_s, _BUSY_POLL_S))
        time.sleep(min(at_least_s, at_most_s))
        self._is_notified.wait(max(at_most_s - at_least_s, 0.0))
        self._is_notified.clear()

    def _receive(self, signals: int) -> None:
        if signals & _BUSY:
            self._busy_until = self._clock() + topics.BUSY_S
        if signals & (topics.RESULTS | _BUSY | MISSED):
            self._is_notified.set()

    def close(self) -> None:
        """Stop listening."""
        if self._stop is not None:
            self._stop()
