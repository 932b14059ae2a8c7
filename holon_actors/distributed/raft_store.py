"""Idempotency keys in a Raft group, so that all servers of a service know them.

Each key has a *record* with the fingerprint of its call, the state, and the answer. While the call
runs, the key also has a *held* entry with a lease, which only the server of that call renews. So a
record that says "running" without a held entry shows that its server was lost.

A *lease* is a timer in the key-value store: its entries are deleted unless it is renewed in time.
The *revision* of an entry changes with each write, and is 0 if the entry does not exist.
"""

from typing import NamedTuple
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


class _Hold(NamedTuple):
    """The key of a call that runs here."""

    lease: int
    fingerprint: str
    revision: int  # The revision of the record changes if another server takes the key.


class RaftStore:
    """An `IdempotencyStore` in a Raft group, so that several servers run a call only once. It
    survives the loss of servers, and of a minority of the group.

    `MeshNode(..., idempotency_store=RaftStore(KeyValue.client(group)))`. `prefix` separates the
    keys of several services. Its methods raise the errors of `KeyValueStore`.
    """

    def __init__(self, store: KeyValueStore, *, prefix: str = "idempotency/") -> None:
        self._store = store
        self._prefix = prefix
        self._holds: dict[str, _Hold] = {}  # by key

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """See `IdempotencyStore`."""
        record, held = self._names(key)
        lease: int = await self._store.propose(GrantLease(hold))
        writes = [Put(record, [fingerprint, "running", b""]), Put(held, True, lease)]
        revision = 0  # the revision of the record that may be replaced; 0 means that none exists
        while True:
            conditions = [CompareRevision(record, revision), CompareRevision(held, 0)]
            outcome = await self._store.transaction(conditions, writes)
            if outcome.done:
                self._holds[key] = _Hold(lease, fingerprint, outcome.revision)
                return None

            page = await self._store.page(record.removesuffix("record"))
            items = {item.key: item for item in page.items}
            revision = 0
            if record not in items:
                continue  # The key has become free since the transaction.
            stored_fingerprint, state, result = items[record].value
            if state == "running" and held not in items:
                if again and stored_fingerprint == fingerprint:
                    revision = items[record].revision
                    continue
                state = "lost"
            await self._store.propose(RevokeLease(lease))
            return Record(stored_fingerprint, state, result)

    async def renew(self, key: str, hold: float) -> None:
        """See `IdempotencyStore`. `hold` is that of `begin`, or 0 to release the key."""
        if hold > 0:
            await self._store.propose(KeepLease(self._holds[key].lease))
        else:
            await self._release(key)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """See `IdempotencyStore`. Does nothing if another server has taken the key."""
        record, _ = self._names(key)
        hold = self._holds.get(key)
        if hold is not None:
            lease = await self._store.propose(GrantLease(keep))
            done = Put(record, [hold.fingerprint, "done", answer], lease)
            await self._store.transaction([CompareRevision(record, hold.revision)], [done])
        await self._release(key)

    async def forget(self, key: str) -> None:
        """See `IdempotencyStore`. Does nothing if another server has taken the key."""
        record, held = self._names(key)
        hold = self._holds.get(key)
        if hold is None:
            no_other_server_has_it = CompareRevision(held, 0)
        else:
            no_other_server_has_it = CompareRevision(record, hold.revision)
        await self._store.transaction([no_other_server_has_it], [Delete(record), Delete(held)])
        await self._release(key)

    async def _release(self, key: str) -> None:
        hold = self._holds.pop(key, None)
        if hold is not None:
            await self._store.propose(RevokeLease(hold.lease))

    def _names(self, key: str) -> tuple[str, str]:
        """Return the names of the record, and of the entry that has the lease."""
        base = f"{self._prefix}{quote(key, safe='')}/"
        return f"{base}record", f"{base}held"
