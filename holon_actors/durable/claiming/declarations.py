"""Remembers which flows engines have declared, so that other workers leave their jobs alone.

An engine *declares* the flows that it was given. A worker also knows the flows that its modules
merely import, often only to submit them. It runs those if no engine has declared them, so that one
worker serves an application of many files. But it must not take them while their own worker
restarts, because it may lack that worker's settings and secrets.

While an engine lives, its *lease*, the row that shows that it is alive, lists its flows. The write
that deletes the lease leaves a `_Declarer`: a row with those flows, and the time until which they
count.

A deploy may move a flow from a worker's file into a module that the file imports. The worker must
not wait for its own *predecessor* then: an engine with the same target, imports and labels, which
has declared another flow that the worker still declares.

A store may also have a row for a single flow, as engines up to 0.14.0 write them.
"""

import math
from collections.abc import Sequence
from hashlib import blake2b
from typing import NamedTuple

from holon_actors.durable.replay import Registry
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Lease, Peers, keys, pack, unpack
from holon_actors.storage.store import Write

# The rows are read again after this time, as an engine may come and go between two polls.
_READ_INTERVAL_S = 10.0
_DEFAULT_RETENTION_S = 7 * 86_400.0  # A lease of 0.3.0 does not name its engine's retention.


class _Declarer(NamedTuple):
    """An engine that has stopped. Engines that differ only in `until` share one row."""

    until: float
    sources: list[str]
    labels: list[str]
    flows: list[str]

    @classmethod
    def of(cls, lease: Lease, now: float) -> _Declarer:
        """Return the declarer of a lease that ends now."""
        retention_s = lease.capabilities.get(Peers.RETENTION, _DEFAULT_RETENTION_S)
        sources = lease.capabilities.get(Peers.SOURCES, [])
        flows = sorted({name for name, _version in lease.flows})
        return cls(min(lease.until, now) + retention_s, sources, lease.labels, flows)

    def row(self) -> tuple[bytes, bytes]:
        """Return its key and value. The empty name tells it from the row of a single flow."""
        digest = blake2b(pack(self.sources, self.labels, self.flows), digest_size=16).digest()
        return keys.DECLARED_FLOWS + keys.text("") + digest, pack("", *self)

    def is_predecessor_of(self, registry: Registry) -> bool:
        """Return whether it was an earlier deploy of the worker that has this registry."""
        if not self.sources or self.sources != registry.worker_sources:
            return False
        has_common_flow = not all(map(registry.is_unknown, self.flows))
        return has_common_flow and self.labels == sorted(registry.labels)


def declaration_rows(lease: Lease, now: float) -> list[tuple[bytes, bytes]]:
    """Return the keys and values that take the place of a lease which is deleted."""
    declarer = _Declarer.of(lease, now)
    return [declarer.row()] if declarer.flows else []


class Declarations:
    """Keeps `Registry.declared_elsewhere` up to date."""

    def __init__(self, connection: StoreConnection, registry: Registry) -> None:
        self._connection = connection
        self._registry = registry
        self._until: dict[str, float] = {}  # When each flow's declaration ends.
        self._read_at = -math.inf

    @property
    def next_end(self) -> float:
        """When the first imported flow becomes free, by the store's clock."""
        ends = (self._end_of(name, math.inf) for name in self._registry.declared_elsewhere)
        return min(ends, default=math.inf)

    def _end_of(self, flow: str, default: float) -> float:
        """Return when the last declaration that covers a flow ends."""
        names = self._registry.declaring_names(flow)
        return max((self._until[name] for name in names if name in self._until), default=default)

    async def update(self, departed: Sequence[Lease], now: float) -> bool:
        """Decide which imported flows are left to others, and return whether that has changed.
        `departed` are the leases of the engines that have stopped or died since the last call.
        """
        registry = self._registry
        if departed or now - self._read_at >= _READ_INTERVAL_S:
            await self._read(now)
            for lease in departed:  # The lease of a dead engine has not been deleted yet.
                self._note(_Declarer.of(lease, now))
        declared = {name for name in registry.imported if self._end_of(name, 0.0) > now}
        has_changed = declared != registry.declared_elsewhere
        registry.declared_elsewhere = declared
        return has_changed

    async def _read(self, now: float) -> None:
        """Read the declarations in the store, and delete those that have ended."""
        connection = self._connection
        (rows,) = (await connection.read([keys.under(keys.DECLARED_FLOWS)])).rows
        self._until = {}
        for row in rows:
            name, until, *details = unpack(row.value)
            if not name and until <= now:
                await connection.write(
                    Write(row.key, row.stamp, connection.new_row_version(), None)
                )
            elif not name:
                self._note(_Declarer(until, *details[:3]))
            elif details[:1] != [True]:  # No `_Declarer` says who has declared this flow.
                self._note(_Declarer(until, [], [], [name]))
        self._read_at = now

    def _note(self, declarer: _Declarer) -> None:
        if not declarer.is_predecessor_of(self._registry):
            for name in declarer.flows:
                self._until[name] = max(declarer.until, self._until.get(name, 0.0))
