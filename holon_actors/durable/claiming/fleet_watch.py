"""Keeps an engine's view of the other engines current, and deletes the leases of dead ones.

A *lease* is a row that says until when its engine counts as alive, and a *poll* is an engine's
periodic read of the store. `Fleet` makes the decisions, and this module does the I/O for them.

Any engine that finds an expired lease deletes it. The jobs that the dead engine owned are then
*orphans*, which `waking.Takeover` puts back into the queue.
"""

import logging
from collections.abc import Iterable, Sequence
from itertools import chain

from holon_actors.actors.system import is_simulated
from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.declarations import Declarations
from holon_actors.durable.claiming.engine_process import engine_in_words, is_gone
from holon_actors.durable.claiming.waking import Takeover
from holon_actors.persistence.rows import Lease
from holon_actors.storage.shared_table import is_shared
from holon_actors.storage.store import Range, Row

_RECONNECT_S = 1.0  # An engine renews its lease within this time after an outage.
# When an outage of PostgreSQL ends, another engine may hang for this long in an attempt to connect
# to the old server.
_CONNECT_ATTEMPT_S = 10.0
_STALE_READS = "reads have not shown the engine's own writes: do they go to another server?"

_log = logging.getLogger("holon_actors.durable")


class FleetWatch:
    """The part of each poll that concerns leases."""

    def __init__(self, claimer: Claimer) -> None:
        self._fleet = claimer.fleet
        self.declarations = Declarations(claimer.connection, claimer.registry)
        self._connection = claimer.connection
        self._lease = claimer.lease
        self._takeover = Takeover(claimer)
        self._registry = claimer.registry
        self._is_simulated = is_simulated(claimer.connection.loop)
        self._created_at = claimer.connection.local_time()

    def ranges(self) -> list[Range]:
        """Return what the next poll reads: `keys.LEASES_CHANGED`, leases and orphans."""
        fleet = self._fleet
        if fleet.holders:  # Before the first poll, the store's time may be unknown.
            self._compare_clocks()
        if not self._lease.is_held:
            return fleet.reads.all_ranges(fleet.holders)
        return fleet.reads.ranges(
            self._connection.now(), fleet.holders, fleet.peers, self._has_exited
        )

    async def take_over(
        self, rows_by_range: Sequence[Sequence[Row]], now: float, written_until: float
    ) -> bool:
        """Act on the rows of `ranges`. Returns whether to poll again at once.

        `written_until` is this engine's own expiry as of before the read. A read that shows an
        earlier one is stale.
        """
        _, leases, *orphans = rows_by_range
        has_more = False
        if self._fleet.reads.has_read_all:
            has_more = await self._observe(leases, now, written_until)
        if any(orphans):
            self._fleet.orphans.expect()
            has_more |= await self._takeover.recover(list(chain(*orphans)))
        return has_more

    async def _observe(self, rows: Sequence[Row], now: float, written_until: float) -> bool:
        """Record all leases, and delete those of dead engines. Returns whether any were dead."""
        fleet = self._fleet
        self._compare_clocks()
        survey = fleet.survey(rows, now, self._reachable_s(now), self._has_exited)
        self._check_freshness(survey.leases.values(), written_until)
        # The declarations change before the peers do, or the flows of an engine that has just
        # stopped would be free for a moment.
        departed = [*survey.dead.values(), *survey.stopped]
        if self._registry.imported and await self.declarations.update(departed, now):
            self._lease.renew_soon()

        has_engine_left = fleet.apply(survey)
        self._lease.note_read(is_missing=fleet.engine_id not in fleet.holders)
        for row, lease in survey.dead.items():
            if await self._connection.write(self._lease.deletion_of(row)):
                fleet.note_deleted(lease)
                _log.warning("engine %s is gone: its work is taken over", engine_in_words(lease))
        if has_engine_left:
            fleet.orphans.expect()
        return bool(survey.dead)

    def _compare_clocks(self) -> None:
        """Renew the own lease at once if a jump of the store's clock may have let it expire."""
        connection = self._connection
        durations_s = (lease.lease_s for lease in self._fleet.peers.leases)
        shortest_s = min(durations_s, default=self._lease.lease_s)
        jumps = self._fleet.clock_jumps
        if jumps.note_clocks(connection.now(), connection.local_time(), shortest_s):
            self._lease.renew_soon()

    def _check_freshness(self, leases: Iterable[Lease], written_until: float) -> None:
        """Report to the connection whether a read shows this engine's last renewal."""
        engine_id = self._fleet.engine_id
        if any(lease.engine == engine_id and lease.until >= written_until for lease in leases):
            self._connection.note_success(_STALE_READS)
        else:
            self._connection.watch(_STALE_READS)

    def _reachable_s(self, read_at: float) -> float:
        """Return for how long the store is known to have taken renewals, as of a read."""
        if not self._lease.is_current:
            return 0.0
        if self._connection.local_time() - self._created_at < _RECONNECT_S:
            return 0.0  # A new engine cannot know whether an outage has just ended.
        if not is_shared(self._connection.store):
            return self._lease.since_outage_s
        # The rows may be old, if they have shared their statement with large results.
        age_s = max(0.0, self._connection.now() - read_at)
        return self._lease.since_outage_s - age_s - _CONNECT_ATTEMPT_S

    def _has_exited(self, lease: Lease) -> bool:
        """Return True if an engine ran on this machine, and its process is known to have exited."""
        if self._is_simulated or not lease.process:
            return False
        return is_gone(lease.process)
