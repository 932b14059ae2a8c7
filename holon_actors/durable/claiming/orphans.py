"""Decides when and where a poll searches for *orphans*: jobs whose owner has no lease.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store. The *holders* are the engines that have a lease, expired or not.
"""

import math
from collections.abc import Callable, Sequence

from holon_actors.persistence.rows import keys
from holon_actors.storage.store import Range

_ORPHANS_PER_POLL = 256
_LATE_COMMIT_S = 2.0  # A commit of an engine that is gone may be in flight for this long.
_ORPHAN_SEARCH_S = 10.0  # The time between two searches while no orphans are expected.


class OrphanSearch:
    """The searches of the engine `engine_id`, whose own clock is `local_time`.

    With `is_costly`, most polls do not search. That is for PostgreSQL, where each deleted row in a
    searched range costs a page until it is vacuumed.
    """

    def __init__(self, engine_id: str, local_time: Callable[[], float], *, is_costly: bool) -> None:
        self._engine_id = engine_id
        self._local_time = local_time
        self._is_costly = is_costly
        self._expected_until = -math.inf  # Until this local time, each poll searches for orphans.
        self._next_search_at = -math.inf

    @property
    def are_expected(self) -> bool:
        """True for a short time after `expect`."""
        return self._local_time() <= self._expected_until

    def expect(self) -> None:
        """Have the next polls search for rows whose engine has no lease."""
        self._expected_until = self._local_time() + _LATE_COMMIT_S
        self._next_search_at = -math.inf

    def ranges(self, holders: Sequence[str]) -> list[Range]:
        """Return the ranges of the orphans, or none if no search is due."""
        local_now = self._local_time()
        if self._expected_until < local_now < self._next_search_at:
            return []
        if self._is_costly:
            self._next_search_at = local_now + _ORPHAN_SEARCH_S
        held = sorted({keys.owned(engine) for engine in (*holders, self._engine_id)})
        starts = [keys.OWNED, *map(keys.after, held)]
        ends = [*held, keys.after(keys.OWNED)]
        return [
            Range(start, end, _ORPHANS_PER_POLL) for start, end in zip(starts, ends, strict=True)
        ]
