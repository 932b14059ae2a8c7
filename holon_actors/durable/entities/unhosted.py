"""Warns when a consumer sends to entities that no engine hosts.

Such a message waits in the store, and the broker's record is acknowledged. Nobody waits for a
reply, so without the warning nothing would show that a worker is missing.
"""

from __future__ import annotations

import logging
import math

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.entities.placement import Hosts
from holon_actors.durable.rows import Lease, keys

_CHECK_INTERVAL_S = 10.0

_log = logging.getLogger("holon_actors.durable")


async def has_entity_host(connection: StoreConnection, entity_type: str) -> bool:
    """Return whether a running engine hosts a type."""
    snapshot = await connection.read([keys.under(keys.LEASES)])
    (leases,) = snapshot.rows
    hosts = Hosts(Lease.of(row.value) for row in leases).of_type(entity_type)
    return any(host.until > snapshot.now for host in hosts)


class UnhostedTypes:
    """Warns once of each entity type, and again only after it has had a host."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._checked_at: dict[str, float] = {}
        self._reported: set[str] = set()

    async def check(self, entity_type: str) -> None:
        """Look for a host of the type, unless that was done recently."""
        now = self._connection.local_time()
        if now - self._checked_at.get(entity_type, -math.inf) < _CHECK_INTERVAL_S:
            return
        self._checked_at[entity_type] = now
        if await has_entity_host(self._connection, entity_type):
            self._reported.discard(entity_type)
        elif entity_type not in self._reported:
            self._reported.add(entity_type)
            _log.warning(
                "no running engine hosts the entity type %r, so its messages wait in the store:"
                " start `holon worker` with its file",
                entity_type,
            )
