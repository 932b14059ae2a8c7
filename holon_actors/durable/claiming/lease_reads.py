"""Decides which leases a poll reads.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store. The *holders* are the engines that have a lease, expired or not.

If each poll read all leases, the rows read would grow with the square of the fleet's size. So in a
large fleet, most polls read only the lease of the next engine, and the *change row*
`keys.LEASES_CHANGED`. Each write that adds, removes or alters a lease also rewrites that row.
"""

import math
from collections.abc import Callable, Sequence

from holon_actors.durable.claiming.orphans import OrphanSearch
from holon_actors.durable.claiming.plan import SMALL_FLEET
from holon_actors.persistence.rows import Lease, Peers, keys, pack
from holon_actors.storage.store import Range, Row, Write

_READ_S = 0.2  # In a large fleet, one engine after another reads all leases at this interval.

# Returns whether the process of a lease's engine is known to have exited.
HasExited = Callable[[Lease], bool]


class LeaseReads:
    """The reads of the engine `engine_id`. A parameter `now` is a time of the store's clock."""

    def __init__(self, engine_id: str, orphans: OrphanSearch) -> None:
        self.has_read_all = False  # True if the last poll has read all leases.
        self._engine_id = engine_id
        self._orphans = orphans
        self._read_at = -math.inf  # When all leases were last read, by the store's clock.
        self._change_row: Row | None = None  # The change row, as it was last read.

    # --- writes of leases ---

    @property
    def has_change_row(self) -> bool:
        """True if the store is known to have the change row."""
        return self._change_row is not None

    def note_join(self, change_row: Row | None) -> None:
        """Note that this engine is about to write its lease anew, and has read the change row."""
        if self._change_row is None:
            self._change_row = change_row
        self._read_at = -math.inf

    def with_change(self, write: Write, holders: Sequence[str]) -> Write:
        """Return the write with a new change row, so that all engines read the leases. A fleet that
        has always been small needs none, as it reads them in each poll.
        """
        if self._change_row is None and len(holders) <= SMALL_FLEET:
            return write
        return write._replace(puts=[*write.puts, (keys.LEASES_CHANGED, pack(write.stamp))])

    # --- what a poll reads ---

    def all_ranges(self, holders: Sequence[str]) -> list[Range]:
        """Return the ranges of the change row, of all leases, and of orphaned jobs."""
        orphan_ranges = self._orphans.ranges(holders)
        return [keys.only(keys.LEASES_CHANGED), keys.under(keys.LEASES), *orphan_ranges]

    def ranges(
        self, now: float, holders: Sequence[str], peers: Peers, has_exited: HasExited
    ) -> list[Range]:
        """Return the change row and the next engine's lease if those suffice, or `all_ranges`."""
        engine_count = len(holders)
        is_large = engine_count > SMALL_FLEET and self.has_change_row
        if not is_large or self._engine_id not in holders:
            return self.all_ranges(holders)

        index = holders.index(self._engine_id)
        # The engines read all leases in rotation. This engine was last due at this time.
        due_at = now - (now - index * _READ_S) % (engine_count * _READ_S)
        expects_orphans = self._orphans.are_expected
        if self._read_at < due_at or expects_orphans or any(map(has_exited, peers.leases)):
            return self.all_ranges(holders)
        next_engine = holders[(index + 1) % engine_count]
        return [keys.only(keys.LEASES_CHANGED), keys.only(keys.lease(next_engine))]

    def is_outdated(
        self, ranges: Sequence[Range], rows_by_range: Sequence[Sequence[Row]], now: float
    ) -> bool:
        """Take the rows of `ranges`. Returns whether the poll has to be repeated with all leases,
        as one has changed, or the next engine has missed a renewal.
        """
        _, lease_range, *_ = ranges
        change_rows, lease_rows, *_ = rows_by_range
        previous_change_row = self._change_row
        self._change_row = next(iter(change_rows), None)
        self.has_read_all = lease_range.start == keys.LEASES
        if self.has_read_all:
            return False
        leases = [Lease.of(row.value) for row in lease_rows]
        is_next_renewed = any(lease.until > now + lease.lease_s / 2 for lease in leases)
        if self._change_row == previous_change_row and is_next_renewed:
            return False
        self._read_at = -math.inf
        return True

    def note_all_read(self, now: float) -> None:
        """Note that the engine has taken the rows of all leases."""
        self._read_at = now
