"""Logs the start and the end of a store's outages, both as warnings.

A store with a full disk takes some writes and fails others, so its outages end and start all the
time. An outage that follows soon after another is a *relapse*. Its end is logged only once the
store has worked for a while.
"""

import logging
from collections.abc import Callable

from holon_actors.errors import see_manual
from holon_actors.persistence.connection.idling import Cancellable
from holon_actors.persistence.errors import StoreUnavailable
from holon_actors.storage.store import Store

_STABLE_S = 60.0  # An outage that starts within this time after another one is a relapse.
_STALL_S = 5.0  # A single failed commit is logged if it has taken this long.

_log = logging.getLogger("holon_actors.durable")


class OutageLog:
    """The log of one `StoreConnection`, whose `call_later` it gets."""

    def __init__(
        self, store: Store, call_later: Callable[[float, Callable[[], None]], Cancellable]
    ) -> None:
        self._store = store
        self._call_later = call_later
        self._is_outage_logged = False  # Whether the last line says that the store is unavailable.
        self._is_relapse = False
        self._stable_timer: Cancellable | None = None  # It runs from the end of each outage.

    def note_failed_commit(self, error: Exception, took_s: float) -> None:
        """Log a first failure that has held up the writes, although it is no outage yet."""
        if took_s >= _STALL_S and not self._is_outage_logged:
            _log.warning("store %s: a commit has failed, retrying: %s", self._store.name, error)

    def note_start(self, reason: str) -> None:
        """Note that an outage has started."""
        self._is_relapse = self._stable_timer is not None
        self.close()
        if not self._is_outage_logged:
            self._is_outage_logged = True
            text = "store %s is unavailable, retrying: %s" + see_manual(StoreUnavailable)
            _log.warning(text, self._store.name, reason)

    def note_end(self) -> None:
        """Note that an outage has ended."""
        self._stable_timer = self._call_later(_STABLE_S, self._note_stable)
        if not self._is_relapse:
            self._is_outage_logged = False
            _log.warning("store %s is available again", self._store.name)

    def _note_stable(self) -> None:
        self._stable_timer = None
        if self._is_outage_logged:
            self._is_outage_logged = False
            text = "store %s is available again, and has been for %g s"
            _log.warning(text, self._store.name, _STABLE_S)

    def close(self) -> None:
        """Cancel the timer."""
        if self._stable_timer is not None:
            self._stable_timer.cancel()
            self._stable_timer = None
