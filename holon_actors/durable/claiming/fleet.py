"""What one engine knows of the *fleet*, which is all engines of a store.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store. `Fleet` decides which leases a poll reads, and which engines are dead.
It does no I/O, which is left to `fleet_watch`.

If each poll read all leases, the rows read would grow with the square of the fleet's size. So in a
large fleet, most polls read only the lease of the next engine, and the *change row*
`keys.LEASES_CHANGED`. Each write that adds, removes or alters a lease also rewrites that row.

An *orphan* is a job or an entity whose owner has no lease.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from holon_actors.durable.claiming.clock_jumps import ClockJumps
from holon_actors.durable.claiming.plan import SMALL_FLEET, Rotation
from holon_actors.durable.rows import Lease, Peers, keys, pack
from holon_actors.storage.store import Range, Row, Write

_READ_S = 0.2  # In a large fleet, one engine after another reads all leases at this interval.
_ORPHANS_PER_POLL = 256
_LATE_COMMIT_S = 2.0  # A commit of an engine that is gone may be in flight for this long.
_ORPHAN_SEARCH_S = 10.0  # The time between two searches while no orphans are expected.

# Returns whether the process of a lease's engine is known to have exited.
HasExited = Callable[[Lease], bool]


class Survey(NamedTuple):
    """What a read of all leases shows."""

    leases: dict[Row, Lease]  # All leases, with those of dead engines.
    dead: dict[Row, Lease]  # The leases that may be deleted.
    stopped: list[Lease]  # The leases of former peers that no longer have a row.


class Fleet:
    """The view of the engine `engine_id`.

    A parameter `now` is a time of the store's clock, and `local_time` is the engine's own clock.
    With `is_search_costly`, most polls do not search for orphans. That is for PostgreSQL, where
    each deleted row in a searched range costs a page until it is vacuumed.
    """

    def __init__(
        self, engine_id: str, local_time: Callable[[], float], *, is_search_costly: bool
    ) -> None:
        self.engine_id = engine_id
        self.peers = Peers()
        self.holders: list[str] = []  # The engines that have a lease, expired or not.
        self.clock_jumps = ClockJumps()
        # The engines that run the same jobs as this one. They take turns at reacting first to
        # notifications and timers.
        self.rotation = Rotation(engine_id)
        # Only those of these engines that have free slots.
        self._free_rotation = Rotation(engine_id)

        self.has_read_all = False  # True if the last poll has read all leases.
        self._read_at = -math.inf  # When all leases were last read, by the store's clock.
        self._change_row: Row | None = None  # The change row, as it was last read.
        # The leases of the last survey, so that unchanged rows are not decoded again.
        self._decoded: dict[Row, Lease] = {}

        self._local_time = local_time
        self._is_search_costly = is_search_costly
        self._orphans_until = -math.inf  # Until this local time, each poll searches for orphans.
        # When to search for orphans next, by key prefix.
        self._next_search: dict[bytes, float] = {}

    @property
    def next_expiry(self) -> float:
        """When the first lease of another engine expires, or infinity if the last poll has not read
        all leases.
        """
        if not self.has_read_all:
            return math.inf
        expiries = (lease.until for lease in self.peers.leases if lease.engine != self.engine_id)
        return min(expiries, default=math.inf)

    def notification_wait_s(self, now: float) -> float:
        """Return how long this engine leaves a notification to the others."""
        return min(self.rotation.wait_s(now), self._free_rotation.wait_s(now))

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

    def with_change(self, write: Write) -> Write:
        """Return the write with a new change row, so that all engines read the leases. A fleet that
        has always been small needs none, as it reads them in each poll.
        """
        if self._change_row is None and len(self.holders) <= SMALL_FLEET:
            return write
        return write._replace(puts=[*write.puts, (keys.LEASES_CHANGED, pack(write.stamp))])

    # --- what a poll reads ---

    def all_ranges(self) -> list[Range]:
        """Return the ranges of the change row, of all leases, and of orphaned jobs."""
        return [keys.only(keys.LEASES_CHANGED), keys.under(keys.LEASES), *self.orphan_ranges()]

    def ranges(self, now: float, has_exited: HasExited) -> list[Range]:
        """Return the change row and the next engine's lease if those suffice, or `all_ranges`."""
        engine_count = len(self.holders)
        is_large = engine_count > SMALL_FLEET and self.has_change_row
        if not is_large or self.engine_id not in self.holders:
            return self.all_ranges()

        index = self.holders.index(self.engine_id)
        # The engines read all leases in rotation. This engine was last due at this time.
        due_at = now - (now - index * _READ_S) % (engine_count * _READ_S)
        expects_orphans = self._local_time() <= self._orphans_until
        if self._read_at < due_at or expects_orphans or any(map(has_exited, self.peers.leases)):
            return self.all_ranges()
        next_engine = self.holders[(index + 1) % engine_count]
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

    # --- what a poll shows ---

    def survey(
        self, rows: Sequence[Row], now: float, reachable_s: float, has_exited: HasExited
    ) -> Survey:
        """Take the rows of all leases, and judge them. The peers change only with `apply`.

        After an outage of the store, all leases look expired. So an expiry counts only if
        `reachable_s`, the time for which the store is known to work, covers a whole lease.
        """
        self._read_at = now
        leases = {row: self._decoded.get(row) or Lease.of(row.value) for row in rows}
        self.clock_jumps.note_rows(rows, self._local_time())
        dead = {}
        for row, lease in leases.items():
            has_expired = (
                lease.until <= now
                and reachable_s >= lease.lease_s
                and not self.clock_jumps.may_explain_expiry(row, lease.lease_s, now)
            )
            if lease.engine != self.engine_id and (has_expired or has_exited(lease)):
                dead[row] = lease
        present = {lease.engine for lease in leases.values()}
        stopped = [lease for lease in self.peers.leases if lease.engine not in present]
        return Survey(leases, dead, stopped)

    def apply(self, survey: Survey) -> bool:
        """Make the living engines of a survey the peers. Returns whether an engine has left."""
        # Others cache by the identity of `peers`, so it is replaced only after a change.
        has_same_rows = survey.leases.keys() == self._decoded.keys()
        if survey.dead or not has_same_rows or len(self.peers.leases) != len(survey.leases):
            living = (lease for row, lease in survey.leases.items() if row not in survey.dead)
            self._set_peers(Peers(living))
        self._decoded = survey.leases

        previous_holders = set(self.holders)
        self.holders = [lease.engine for lease in survey.leases.values()]
        return bool(survey.dead) or not previous_holders.issubset(self.holders)

    def _set_peers(self, peers: Peers) -> None:
        self.peers = peers
        equals = peers.equals_of(self.engine_id)
        self.rotation.engines = [lease.engine for lease in equals]
        free = [lease.engine for lease in equals if Peers.FULL not in lease.capabilities]
        self._free_rotation.engines = free if self.engine_id in free else self.rotation.engines

    def note_deleted(self, lease: Lease) -> None:
        """Note that this engine has deleted a dead lease, whose jobs are now orphans."""
        self.holders.remove(lease.engine)

    # --- orphans ---

    def expect_orphans(self) -> None:
        """Have the next polls search for rows whose engine has no lease."""
        self._orphans_until = self._local_time() + _LATE_COMMIT_S
        self._next_search.clear()

    def orphan_ranges(self, prefix: bytes = keys.OWNED) -> list[Range]:
        """Return the ranges of the orphans under `prefix`, or none if no search is due."""
        local_now = self._local_time()
        if self._orphans_until < local_now < self._next_search.get(prefix, local_now):
            return []
        if self._is_search_costly:
            self._next_search[prefix] = local_now + _ORPHAN_SEARCH_S
        held = sorted({prefix + keys.text(engine) for engine in (*self.holders, self.engine_id)})
        starts = [prefix, *map(keys.after, held)]
        ends = [*held, keys.after(prefix)]
        return [
            Range(start, end, _ORPHANS_PER_POLL) for start, end in zip(starts, ends, strict=True)
        ]
