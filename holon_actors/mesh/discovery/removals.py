"""Limits how fast discovery can take nodes away.

When most nodes vanish within a few seconds it is mostly the registry that has failed, for example
one that has lost its data and waits for the nodes to register again.
"""

from __future__ import annotations

from collections import deque

WINDOW_S = 10.0  # longer: outages of a registry do less harm; nodes that are gone stay known longer


class RemovalLimit:
    """Decides which nodes are removed at once: at most half of them within `WINDOW_S`."""

    def __init__(self) -> None:
        self._removed_at: deque[float] = deque()

    def may_remove(self, known: int, now: float) -> bool:
        """Return whether to remove one of the `known` nodes, and count it."""
        while self._removed_at and now - self._removed_at[0] >= WINDOW_S:
            self._removed_at.popleft()
        removed = len(self._removed_at)
        if 2 * (removed + 1) > removed + known:
            return False
        self._removed_at.append(now)
        return True
