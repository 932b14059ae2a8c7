"""`KeyValueStore`: the methods of the key-value store, for a member of its group or a client.

This is a thin shell: each method sends one command or one linearizable read, and `watch` repeats a
read. Held leases and locks are in `held_lease.py`.
"""

from collections.abc import AsyncIterator, Iterable
from typing import Any, Protocol

from holon_actors.distributed.consensus.errors import CommandFailed, NotYet, QueryFailed
from holon_actors.distributed.consensus.machines.key_value.commands import (
    Compare,
    CompareAndSet,
    CompareRevision,
    Delete,
    DeletePrefix,
    Put,
    Transacted,
    Transaction,
)
from holon_actors.distributed.consensus.machines.key_value.errors import Compacted, of_failure
from holon_actors.distributed.consensus.machines.key_value.held_lease import HeldLease, HeldLock
from holon_actors.distributed.consensus.machines.key_value.queries import (
    Event,
    EventPage,
    Get,
    GetEvents,
    GetRevision,
    Item,
    Page,
    Range,
)


class Group(Protocol):
    """The methods of a `RaftGroup` or `RaftClient` that the store uses."""

    async def propose(self, command: Any, *, timeout: float) -> Any:
        """Return the result of `apply`."""
        ...

    async def read(self, request: Any, *, timeout: float) -> Any:
        """Return the result of `query`."""
        ...


class KeyValueStore:
    """Reads and writes the keys of a Raft group. `KeyValue.client(group)` returns it.

    Every method raises the errors of `RaftGroup.propose` and `RaftGroup.read`, and
    `InvalidCommand`. Methods with a `lease` also raise `LeaseNotFound`. Each operation takes at
    most `timeout` seconds.
    """

    def __init__(self, group: Group, *, timeout: float = 5.0) -> None:
        self._group = group
        self._timeout = timeout

    async def propose(self, command: Any) -> Any:
        """Send a command from `commands.py` and return its result."""
        try:
            return await self._group.propose(command, timeout=self._timeout)
        except CommandFailed as failed:
            raise _original_error(failed) from None

    async def read(self, request: Any) -> Any:
        """Send a query from `queries.py` and return its result."""
        try:
            return await self._group.read(request, timeout=self._timeout)
        except QueryFailed as failed:
            raise _original_error(failed) from None

    # --- keys ---

    async def put(self, key: str, value: Any, *, lease: HeldLease | int = 0) -> int:
        """Set a key, and return the store's new revision. With a lease, the key is deleted when the
        lease expires or is revoked.
        """
        revision: int = await self.propose(Put(key, value, int(lease)))
        return revision

    async def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        item = await self.item(key)
        return None if item is None else item.value

    async def item(self, key: str) -> Item | None:
        """Return the value of a key with its revisions and its lease, or None."""
        item: Item | None = await self.read(Get(key))
        return item

    async def delete(self, key: str) -> bool:
        """Delete a key. Returns True if it existed."""
        existed: bool = await self.propose(Delete(key))
        return existed

    async def delete_prefix(self, prefix: str) -> int:
        """Delete all keys that start with `prefix`. Returns the number of deleted keys."""
        deleted_count: int = await self.propose(DeletePrefix(prefix))
        return deleted_count

    async def compare_and_set(
        self, key: str, expected: Any, value: Any, *, lease: HeldLease | int = 0
    ) -> bool:
        """Set a key if its value is `expected` (None: the key is missing). A `value` of None
        deletes the key. Returns True if the condition held. Values are equal if they have the same
        types and content: see `CompareAndSet`.
        """
        done: bool = await self.propose(CompareAndSet(key, expected, value, int(lease)))
        return done

    async def set_if_revision(
        self, key: str, revision: int, value: Any, *, lease: HeldLease | int = 0
    ) -> bool:
        """Set a key if it was last changed at `revision` (0: the key is missing). Returns True if
        the condition held.
        """
        outcome = await self.transaction(
            [CompareRevision(key, revision)], [Put(key, value, int(lease))]
        )
        return outcome.done

    async def transaction(
        self,
        compare: Iterable[Compare | CompareRevision],
        then: Iterable[Put | Delete],
        otherwise: Iterable[Put | Delete] = (),
    ) -> Transacted:
        """Apply `then` as one change if all conditions in `compare` hold, else `otherwise`."""
        command = Transaction(list(compare), list(then), list(otherwise))
        outcome: Transacted = await self.propose(command)
        return outcome

    async def page(self, prefix: str = "", *, after: str = "", limit: int = 1_000) -> Page:
        """Return up to `limit` keys that start with `prefix` and come after `after`, in order."""
        page: Page = await self.read(Range(prefix, after, limit))
        return page

    async def items(self, prefix: str = "") -> AsyncIterator[Item]:
        """Iterate over all keys that start with `prefix`, in order. Keys are read in pages, and
        each page shows the store at the time of its own read.
        """
        after = ""
        more = True
        while more:
            page = await self.page(prefix, after=after)
            for item in page.items:
                yield item
            more = page.more
            after = page.items[-1].key if page.items else after

    async def revision(self) -> int:
        """Return the store's revision, which counts the changes of keys. Changes made together
        count once.
        """
        revision: int = await self.read(GetRevision())
        return revision

    # --- leases, locks and watches ---

    def lease(self, ttl: float) -> HeldLease:
        """Return a lease for a block: `async with kv.lease(ttl=5.0) as lease:`. The lease is kept
        alive during the block and revoked when the block exits. If the process dies, the lease
        expires after `ttl` seconds.
        """
        return HeldLease(self, ttl)

    def lock(self, name: str, *, ttl: float = 5.0, timeout: float | None = None) -> HeldLock:
        """Return a lock for a block: `async with kv.lock("name", ttl=5.0) as token:`. The block
        starts once the lock has been acquired. `token` is its fencing token, an int larger than all
        earlier tokens.

        If the process dies, the lock is released after `ttl` seconds. Raises `LockBusy` if the lock
        is not free within `timeout` seconds (None: no limit). If the lock is lost, or was not
        renewed for 90% of `ttl`, the block is cancelled and raises `LockLost`.
        """
        return HeldLock(self, name, ttl, timeout)

    def watch(self, prefix: str = "", *, after: int | None = None) -> AsyncIterator[Event]:
        """Watch the keys that start with `prefix`: `async for event in kv.watch("prefix"):`. The
        changes come in order and without gaps, starting after the revision `after`, or by default
        when the loop starts.

        Raises `Compacted` if changes were deleted from the history before they were read. After any
        other error, continue with the revision of the last event.
        """
        return self._follow_events(prefix, after)

    async def _follow_events(self, prefix: str, after: int | None) -> AsyncIterator[Event]:
        revision: int = await self.read(GetRevision()) if after is None else after
        while True:
            try:
                page: EventPage = await self.read(GetEvents(prefix, revision, wait=True))
            except NotYet:
                continue
            if revision < page.forgotten:
                raise Compacted(revision, page.forgotten)
            for event in page.events:
                yield event
            revision = page.revision


def _original_error(failed: CommandFailed | QueryFailed) -> Exception:
    """Return the store's own error behind a failure, or the failure if it has another cause."""
    return of_failure(failed.type_name, failed.message) or failed
