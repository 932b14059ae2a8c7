"""Finds the flows that have rows under a prefix, so that a poll need not read all of an engine."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from holon_actors.durable.rows import keys
from holon_actors.storage.store import Range, Row

__all__ = ["FlowRanges"]

_GAP_ROWS = 32


class FlowRanges:
    """A flow that is *in use* had rows at the last read, and gets a range of its own. All others
    share the gaps between those and the flows of other engines.
    """

    def __init__(self, root: bytes) -> None:
        self._root = root
        self._names: Sequence[str] = ()
        self._own: Mapping[bytes, str] = {}  # by prefix
        self._known: set[bytes] = set()  # the prefixes outside of the gaps

    def set_flows(self, names: Sequence[str]) -> None:
        """Note the flows of this engine."""
        if names != self._names:
            self._names = names
            self._own = {self._root + keys.text(name): name for name in names}

    @property
    def in_use(self) -> dict[str, bytes]:
        """The flows of this engine that are outside of the gaps, with their prefixes."""
        return {self._own[prefix]: prefix for prefix in sorted(self._known) if prefix in self._own}

    def gaps(self) -> list[Range]:
        """Return the ranges of the other flows."""
        known = sorted(self._known)
        starts = [self._root, *map(keys.after, known)]
        ends = [*known, keys.after(self._root)]
        return [Range(start, end, _GAP_ROWS) for start, end in zip(starts, ends, strict=True)]

    def take_gaps(self, found: Sequence[Sequence[Row]]) -> dict[str, list[Row]] | None:
        """Return all rows of this engine's flows in the gaps, or None if there are too many. The
        flows that were seen are in use from now on.
        """
        by_prefix: dict[bytes, list[Row]] = {}
        for row in (row for rows in found for row in rows):
            by_prefix.setdefault(keys.with_next_text(row.key, self._root), []).append(row)
        self._known.update(by_prefix)
        if any(len(rows) == _GAP_ROWS for rows in found):
            return None
        return {
            self._own[prefix]: rows for prefix, rows in by_prefix.items() if prefix in self._own
        }

    def note_empty(self, prefix: bytes) -> None:
        """Note that a flow has no rows."""
        self._known.discard(prefix)
