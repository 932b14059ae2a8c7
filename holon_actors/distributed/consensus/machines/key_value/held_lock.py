"""`HeldLock`: a lock that is held as long as a block of code runs."""

from __future__ import annotations

import asyncio
from functools import partial
from types import TracebackType

from holon_actors.distributed.consensus.errors import NoLeader, NotYet
from holon_actors.distributed.consensus.machines.key_value.commands import AcquireLock
from holon_actors.distributed.consensus.machines.key_value.errors import (
    LeaseNotFound,
    LockBusy,
    LockLost,
)
from holon_actors.distributed.consensus.machines.key_value.held_lease import HeldLease, Store
from holon_actors.distributed.consensus.machines.key_value.queries import GetTicket

__all__ = ["HeldLock"]


class HeldLock:
    """Grants a lease for itself and acquires the lock with it. The end of the lease releases the
    lock. If the lease may have been lost, the block is cancelled and raises `LockLost`.
    """

    def __init__(self, store: Store, name: str, ttl: float, timeout_s: float | None) -> None:
        self._store = store
        self._name = name
        self._timeout_s = timeout_s
        self._lease = HeldLease(store, ttl)
        self._token: int | None = None
        self._cancelled: asyncio.Task[object] | None = None  # the holder, after a loss
        self._cancelling = 0  # the holder's cancellations from before the block

    async def __aenter__(self) -> int:
        await self._lease.__aenter__()
        try:
            self._token = await self._taken_in_time()
        except BaseException as error:
            await self._lease.__aexit__(type(error), error, error.__traceback__)
            raise
        holder = asyncio.current_task()
        assert holder is not None
        self._cancelled, self._cancelling = None, holder.cancelling()
        self._lease._on_lost = partial(self._cancel, holder)
        return self._token

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._lease._on_lost = None
        # A cancellation from elsewhere passes, as with `asyncio.timeout`.
        interrupted = self._cancelled is not None and self._cancelled.uncancel() <= self._cancelling
        await self._lease.__aexit__(kind, error, traceback)
        same_task = self._cancelled is asyncio.current_task()
        if interrupted and same_task and isinstance(error, asyncio.CancelledError):
            raise LockLost(self._name, self._token) from error
        if error is None and (interrupted or not self._lease.kept):
            raise LockLost(self._name, self._token)

    def _cancel(self, holder: asyncio.Task[object]) -> None:
        self._cancelled = holder
        holder.cancel()

    async def _taken_in_time(self) -> int:
        try:
            async with asyncio.timeout(self._timeout_s) as limit:
                return await self._taken()
        except TimeoutError:
            if limit.expired():
                assert self._timeout_s is not None
                raise LockBusy(self._name, self._timeout_s) from None
            raise

    async def _taken(self) -> int:
        try:
            token: int | None = await self._store.propose(AcquireLock(self._name, int(self._lease)))
        except LeaseNotFound:
            raise LockLost(self._name, None) from None
        while token == 0:
            token = await self._asked()
        await self._lease._confirm()
        if token is None or self._lease.lost:
            raise LockLost(self._name, None)
        return token

    async def _asked(self) -> int | None:
        try:
            ticket = GetTicket(self._name, int(self._lease), wait=True)
            token: int | None = await self._store.read(ticket)
        except (NoLeader, NotYet):
            return 0  # the place in line remains, even while there is no leader
        return token
