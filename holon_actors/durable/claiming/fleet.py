"""What one engine knows of the *fleet*, which is all engines of a store.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store. `Fleet` decides which engines are dead. Its `LeaseReads` decide which
leases a poll reads, and its `OrphanSearch` looks for the work of the dead. They do no I/O, which is
left to `fleet_watch`.
"""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from holon_actors.durable.claiming.clock_jumps import ClockJumps
from holon_actors.durable.claiming.lease_reads import HasExited, LeaseReads
from holon_actors.durable.claiming.orphans import OrphanSearch
from holon_actors.durable.claiming.plan import Rotation
from holon_actors.persistence.rows import Lease, Peers
from holon_actors.storage.store import Row


class Survey(NamedTuple):
    """What a read of all leases shows."""

    leases: dict[Row, Lease]  # All leases, with those of dead engines.
    dead: dict[Row, Lease]  # The leases that may be deleted.
    stopped: list[Lease]  # The leases of former peers that no longer have a row.


class Fleet:
    """The view of the engine `engine_id`.

    A parameter `now` is a time of the store's clock, and `local_time` is the engine's own clock.
    For `is_search_costly`, see `OrphanSearch`.
    """

    def __init__(
        self, engine_id: str, local_time: Callable[[], float], *, is_search_costly: bool
    ) -> None:
        self.engine_id = engine_id
        self.peers = Peers()
        self.holders: list[str] = []  # The engines that have a lease, expired or not.
        self.clock_jumps = ClockJumps()
        self.orphans = OrphanSearch(engine_id, local_time, is_costly=is_search_costly)
        self.reads = LeaseReads(engine_id, self.orphans)
        # The engines that run the same jobs as this one. They take turns at reacting first to
        # notifications and timers.
        self.rotation = Rotation(engine_id)
        # Only those of these engines that have free slots.
        self._free_rotation = Rotation(engine_id)

        # The leases of the last survey, so that unchanged rows are not decoded again.
        self._decoded: dict[Row, Lease] = {}
        self._local_time = local_time

    @property
    def next_expiry(self) -> float:
        """When the first lease of another engine expires, or infinity if the last poll has not read
        all leases.
        """
        if not self.reads.has_read_all:
            return math.inf
        expiries = (lease.until for lease in self.peers.leases if lease.engine != self.engine_id)
        return min(expiries, default=math.inf)

    def notification_wait_s(self, now: float) -> float:
        """Return how long this engine leaves a notification to the others."""
        return min(self.rotation.wait_s(now), self._free_rotation.wait_s(now))

    def survey(
        self, rows: Sequence[Row], now: float, reachable_s: float, has_exited: HasExited
    ) -> Survey:
        """Take the rows of all leases, and judge them. The peers change only with `apply`.

        After an outage of the store, all leases look expired. So an expiry counts only if
        `reachable_s`, the time for which the store is known to work, covers a whole lease.
        """
        self.reads.note_all_read(now)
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
