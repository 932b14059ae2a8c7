"""A table that several readers follow. Each reader gets only what changed since its last look.

Each update of the table has a number, its *revision*. A reader sends the last revision that it has.
So the table keeps nothing per reader, and a reader that comes back later misses nothing. An update
goes over all rows: `begin`, then `put` for each row that exists, then `end`.
"""

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Any

_REMOVED_MAX = 20_000


@dataclass(frozen=True, slots=True)
class Changes:
    """What a reader has to do to its copy of the table.

    `whole` means: forget all rows first. The first value of each row is its number. `added` has the
    values that never change, lower numbers first; `changed` has the others.
    """

    revision: int
    whole: bool
    added: list[list[Any]] = field(default_factory=list)
    changed: list[list[Any]] = field(default_factory=list)
    removed: list[int] = field(default_factory=list)


@dataclass(slots=True, eq=False, repr=False)
class _Row:
    number: int
    fixed: tuple[Any, ...]  # The values that never change.
    values: tuple[Any, ...]
    added_in: int  # The revision that added the row.
    revision: int  # The revision that last changed the row.
    put_in: int  # The last revision in which `put` was called for the row.


class ChangeTable:
    """Rows by key, with the number of the update that changed them last."""

    def __init__(self, removed_max: int = _REMOVED_MAX) -> None:
        self.revision = 0
        # Invariant: ordered by `revision`, so that the latest changes are at the end.
        self._rows: dict[Hashable, _Row] = {}
        self._removed: deque[tuple[int, int]] = deque()  # The revision and number of each removal.
        self._removed_max = removed_max
        self._complete_since = 0  # Removals up to this revision may be missing from `_removed`.
        self._last_number = 0
        self._rows_put = 0  # The number of different rows that the current update has put so far.

    def __len__(self) -> int:
        return len(self._rows)

    def number_of(self, key: Hashable) -> int:
        """Return the number of a row, or 0 if there is none."""
        row = self._rows.get(key)
        return 0 if row is None else row.number

    def begin(self) -> None:
        """Start an update. Until `end`, readers must not be served."""
        self.revision += 1
        self._rows_put = 0

    def put(
        self, key: Hashable, values: tuple[Any, ...], fixed: Callable[[], tuple[Any, ...]]
    ) -> None:
        """Add a row, or change it if its values differ. `fixed` is called for new rows only."""
        row = self._rows.get(key)
        if row is None:
            self._last_number += 1
            revision = self.revision
            self._rows[key] = _Row(self._last_number, fixed(), values, revision, revision, revision)
            self._rows_put += 1
            return
        if row.put_in != self.revision:
            row.put_in = self.revision
            self._rows_put += 1
        if row.values != values:
            row.values = values
            row.revision = self.revision
            # Inserting the row again moves it to the end, which keeps the invariant.
            del self._rows[key]
            self._rows[key] = row

    def end(self) -> None:
        """End an update: rows that it did not have are gone."""
        if self._rows_put == len(self._rows):
            return
        gone = [key for key, row in self._rows.items() if row.put_in != self.revision]
        for key in gone:
            self._removed.append((self.revision, self._rows.pop(key).number))
        while len(self._removed) > self._removed_max:
            self._complete_since, _ = self._removed.popleft()

    def changes(self, after: int) -> Changes:
        """Return what has changed after a revision. 0 stands for a reader that has nothing."""
        # A reader starts over if it is new, has missed removals, or claims a future revision.
        starts_over = after < max(self._complete_since, 1) or after > self.revision
        removed = []
        if starts_over:
            after = 0
        else:
            removed = [number for revision, number in self._removed if revision > after]
        rows = []
        for row in reversed(self._rows.values()):
            if row.revision <= after:
                break
            rows.append(row)
        rows.sort(key=lambda row: row.number)
        return Changes(
            revision=self.revision,
            whole=starts_over,
            added=[[row.number, *row.fixed] for row in rows if row.added_in > after],
            changed=[[row.number, *row.values] for row in rows],
            removed=removed,
        )
