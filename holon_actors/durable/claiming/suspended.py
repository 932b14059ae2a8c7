"""The flows that are suspended, as an engine knows them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from holon_actors.durable.client import suspended_flows
from holon_actors.durable.rows import Head, keys
from holon_actors.storage.store import Range, Row

__all__ = ["SuspendedFlows"]


class SuspendedFlows:
    """Each poll reads them. A flow that this engine suspends itself counts at once."""

    def __init__(self) -> None:
        self._flows: set[str] = set()
        self._added: set[str] = set()  # since the read of the current poll began

    def __contains__(self, flow: str) -> bool:
        return flow in self._flows

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._flows))

    def holds_back(self, head: Head) -> bool:
        """Return whether a job must not be claimed."""
        return head.flow in self._flows and not head.is_in_progress

    def add(self, flow: str) -> None:
        """Note a suspension that has just been stored."""
        self._flows.add(flow)
        self._added.add(flow)

    def next_range(self) -> Range:
        """Return the range that the next poll reads."""
        self._added.clear()
        return _ALL

    def observe(self, rows: Sequence[Row]) -> bool:
        """Take the rows of `next_range`. Returns whether the flows have changed."""
        if not rows and not self._flows:
            return False
        before, self._flows = self._flows, {*suspended_flows(rows), *self._added}
        return before != self._flows


_ALL = keys.under(keys.SUSPENDED)
