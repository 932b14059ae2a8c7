"""Notices that the store's clock has jumped forward, which makes all leases look expired.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store.
"""

import math
from collections.abc import Iterable

from holon_actors.storage.store import Row

_JUMP = 0.25  # If the store's clock gains this share of a lease between two polls, it has jumped.


class ClockJumps:
    """Keeps a forward jump of the store's clock from expiring the leases of running engines.

    If a laptop sleeps for an hour, the store's clock gains an hour on the local one, and all leases
    look expired. So for the duration of one lease after a jump, the expiry in a row is ignored. An
    engine then counts as dead only if its row has not changed for that duration, by the local
    clock. That also finds a dead engine if the clock keeps jumping.
    """

    def __init__(self) -> None:
        self._offset_s = math.inf  # The store's time minus the local time, at the last poll.
        self._jumped_at = -math.inf  # The local time at which the last jump was noticed.
        self._first_seen_at: dict[Row, float] = {}  # Each renewal of a lease makes a new row.

    def note_clocks(self, now: float, local_now: float, lease_s: float) -> bool:
        """Compare the clocks. Returns whether the store's has jumped forward since the last call,
        by enough to matter for a lease of `lease_s`.
        """
        offset_s = now - local_now
        has_jumped = offset_s - self._offset_s > _JUMP * lease_s
        self._offset_s = offset_s
        if has_jumped:
            self._jumped_at = local_now
        return has_jumped

    def note_rows(self, rows: Iterable[Row], local_now: float) -> None:
        """Record the rows of all leases."""
        self._first_seen_at = {row: self._first_seen_at.get(row, local_now) for row in rows}

    def may_explain_expiry(self, row: Row, lease_s: float, read_at: float) -> bool:
        """Return whether a lease, as read at a time of the store, may only look expired."""
        if self._jumped_at == -math.inf:
            return False
        local_read_at = read_at - self._offset_s
        return local_read_at < min(self._jumped_at, self._first_seen_at[row]) + lease_s
