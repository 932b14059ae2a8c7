"""Idempotency keys in a Raft group, so that all servers of a service know them.

A key has a record, and while its call runs a second entry with a lease. Only the server that runs
the call renews the lease. A record of a running call without this entry is that of a lost server.
"""

from __future__ import annotations

from urllib.parse import quote

from holon_actors.distributed.consensus.machines import KeyValueStore
from holon_actors.distributed.consensus.machines.key_value import (
    CompareRevision,
    Delete,
    GrantLease,
    KeepLease,
    Put,
    RevokeLease,
)
from holon_actors.serving import Record

__all__ = ["RaftStore"]


class RaftStore:
    """An `IdempotencyStore` that survives the loss of servers, and of a minority of the group.

    `MeshNode(..., idempotency_store=RaftStore(KeyValue.client(group)))`. `prefix` keeps apart the
    keys of several services. Its methods raise the errors of `KeyValueStore`.
    """

    def __init__(self, store: KeyValueStore, *, prefix: str = "idempotency/") -> None:
        self._store = store
        self._prefix = prefix
        self._leases: dict[str, int] = {}  # of the calls that run here, by key

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """See `IdempotencyStore`."""
        record, held = self._names(key)
        lease: int = await self._store.propose(GrantLease(hold))
        taking = [Put(record, [fingerprint, "running", b""]), Put(held, True, lease)]
        revision = 0  # of the record that may be replaced
        while True:
            conditions = [CompareRevision(record, revision), CompareRevision(held, 0)]
            if (await self._store.transaction(conditions, taking)).done:
                self._leases[key] = lease
                return None
            page = await self._store.page(record.removesuffix("record"))
            items = {item.key: item for item in page.items}
            revision = 0
            if record not in items:
                continue  # it was free again
            known, state, answer = items[record].value
            if state == "running" and held not in items:
                if again and known == fingerprint:
                    revision = items[record].revision
                    continue
                state = "lost"
            await self._store.propose(RevokeLease(lease))
            return Record(known, state, answer)

    async def renew(self, key: str, hold: float) -> None:
        """See `IdempotencyStore`. `hold` is that of `begin`, or 0 to give up the key."""
        if hold > 0:
            await self._store.propose(KeepLease(self._leases[key]))
        else:
            await self._release(key)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """See `IdempotencyStore`."""
        record, _ = self._names(key)
        item = await self._store.item(record)
        if item is not None:
            fingerprint = item.value[0]
            lease = await self._store.propose(GrantLease(keep))
            await self._store.put(record, [fingerprint, "done", answer], lease=lease)
        await self._release(key)

    async def forget(self, key: str) -> None:
        """See `IdempotencyStore`."""
        await self._store.transaction([], [Delete(name) for name in self._names(key)])
        await self._release(key)

    async def _release(self, key: str) -> None:
        lease = self._leases.pop(key, None)
        if lease is not None:
            await self._store.propose(RevokeLease(lease))

    def _names(self, key: str) -> tuple[str, str]:
        """Return the names of the record, and of the entry that has the lease."""
        folder = f"{self._prefix}{quote(key, safe='')}/"
        return f"{folder}record", f"{folder}held"
