"""`HeldLease` and `HeldLock`: a lease or a lock that is held as long as a block of code runs.

The group ends a lease that was not renewed for its *ttl* (time to live). A background task renews
the lease while the block runs. If renewals fail, the holder counts the lease as lost a little
before the group could end it, and so stops before another process gets the lock.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, Protocol, Self

from holon_actors.distributed.consensus.errors import NoLeader, NotYet
from holon_actors.distributed.consensus.machines.key_value.commands import (
    AcquireLock,
    GrantLease,
    KeepLease,
    RevokeLease,
)
from holon_actors.distributed.consensus.machines.key_value.errors import (
    LeaseNotFound,
    LockBusy,
    LockLost,
)
from holon_actors.distributed.consensus.machines.key_value.queries import GetTicket
from holon_actors.errors import ConfigError, HolonError
from holon_actors.util.loops.loop_clock import precise_clock

# The number of times a lease is extended per ttl: one attempt may fail without a loss.
_RENEWALS_PER_TTL = 3
# The part of the ttl by which a holder gives up early, as clocks drift and timers are late.
_MARGIN = 0.1
_CONFIRM_ATTEMPTS = 3


class Store(Protocol):
    """The methods of the key-value store that a held lease uses."""

    async def propose(self, command: Any) -> Any:
        """Send a command and return its result."""
        ...

    async def read(self, request: Any) -> Any:
        """Send a query and return its result."""
        ...


class HeldLease:
    """A lease that is granted at the start of an `async with` block, kept alive by a task, and
    revoked at the end of the block.

    `int(lease)` is its number, and raises `ConfigError` before the block. To enter it again
    before the block has ended raises `ConfigError` too.
    """

    def __init__(self, store: Store, ttl: float) -> None:
        self._store = store
        self._ttl = ttl
        self._number = 0
        self._in_use = False
        self._keeper: asyncio.Task[None] | None = None
        self._lost = asyncio.Event()
        # The final revocation has found the lease, so it has lasted for the whole block.
        self._revoked = False
        self._gone = False  # the group has reported the end of the lease
        # When the last successful grant or renewal was sent: the group counts from no earlier time.
        self._renewed_at = -math.inf
        # When the lease counts as lost unless it is renewed before.
        self._lost_at = math.inf
        self._timer: asyncio.TimerHandle | None = None  # only during the block
        self._on_lost: Callable[[], None] | None = None

    def __int__(self) -> int:
        if not self._number:
            raise ConfigError("enter the lease first: async with kv.lease(...) as lease")
        return self._number

    @property
    def lost(self) -> bool:
        """True once the lease may have ended during the block: the group has reported its end, or
        it was not renewed for 90% of its `ttl`, by this process's clock. It then stays True.
        """
        if self._timer is not None and self._clock() >= self._lost_at:
            self._lose()  # The timer is late, because the event loop was blocked.
        return self._lost.is_set()

    @property
    def kept(self) -> bool:
        """True after the block if the lease has certainly lasted until its end."""
        return self._revoked

    async def wait_lost(self) -> None:
        """Wait until `lost` is True, which is before the group lets the lease expire."""
        await self._lost.wait()

    async def __aenter__(self) -> Self:
        if self._in_use:  # the first block's lease would no longer be renewed
            raise ConfigError(
                "this lock or lease is in use: call kv.lock(...) or kv.lease(...) for each block"
            )
        loop = asyncio.get_running_loop()
        self._clock = precise_clock(loop)
        self._gone = self._revoked = False
        self._renewed_at = self._clock()
        self._in_use = True
        try:
            self._number = await self._store.propose(GrantLease(self._ttl))
            await self._confirm()
        except BaseException:
            self._in_use = False
            raise
        self._keeper = loop.create_task(self._keep())
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        try:
            await self._end()
        finally:
            self._in_use = False

    async def _end(self) -> None:
        assert self._keeper is not None
        assert self._timer is not None
        # If the lease is lost, the caller must learn that quickly. So the revocation gets only a
        # short time, in case the group does not respond.
        limit_s = self._ttl * _MARGIN / 2 if self.lost else None
        self._timer.cancel()
        self._timer = None
        self._keeper.cancel()
        await asyncio.wait([self._keeper])
        if not self._gone:
            with suppress(HolonError, TimeoutError):  # the lease expires after its ttl
                async with asyncio.timeout(limit_s):
                    self._revoked = await self._store.propose(RevokeLease(self._number))
        if not self._keeper.cancelled():
            self._keeper.result()  # errors other than Holon's must not be lost

    async def _confirm(self) -> None:
        """Start to rely on the lease. Renews it first if a wait has used up much of its time."""
        for _ in range(_CONFIRM_ATTEMPTS):
            if self._gone or self._clock() < self._renewed_at + self._ttl / 2:
                break
            await self._renew()
        if not self._gone:
            self._lost.clear()
        self._set_timer()

    async def _keep(self) -> None:
        """Renew the lease while it may exist, even if it counts as lost: the block still runs."""
        asked_at = self._renewed_at
        while not self._gone:
            await asyncio.sleep(asked_at + self._ttl / _RENEWALS_PER_TTL - self._clock())
            asked_at = self._clock()
            await self._renew()
            self._set_timer()

    async def _renew(self) -> None:
        asked_at = self._clock()
        try:
            await self._store.propose(KeepLease(self._number))
        except LeaseNotFound:
            self._gone = True
            self._lose()
        except HolonError:
            pass  # there may be no leader now: the lease may still exist at the next attempt
        else:
            self._renewed_at = max(self._renewed_at, asked_at)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._lost_at = self._renewed_at + self._ttl * (1 - _MARGIN)
        self._timer = asyncio.get_running_loop().call_at(self._lost_at, self._lose)

    def _lose(self) -> None:
        if not self._lost.is_set():
            self._lost.set()
            if self._on_lost is not None:
                self._on_lost()


class HeldLock:
    """A lock for an `async with` block, from `KeyValueStore.lock`. It has a lease of its own. The
    end of the lease releases the lock. If the lease may have been lost, the block is cancelled and
    raises `LockLost`.
    """

    def __init__(self, store: Store, name: str, ttl: float, timeout_s: float | None) -> None:
        self._store = store
        self._name = name
        self._timeout_s = timeout_s
        self._lease = HeldLease(store, ttl)
        self._token: int | None = None
        # The task that holds the lock, once it has been cancelled because of a loss.
        self._cancelled_holder: asyncio.Task[object] | None = None
        self._cancelling = 0  # the holder's cancellations from before the block

    async def __aenter__(self) -> int:
        await self._lease.__aenter__()
        try:
            self._token = await self._acquire()
        except BaseException as error:
            await self._lease.__aexit__(type(error), error, error.__traceback__)
            raise
        holder = asyncio.current_task()
        assert holder is not None
        self._cancelled_holder = None
        self._cancelling = holder.cancelling()
        self._lease._on_lost = partial(self._cancel, holder)
        return self._token

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._lease._on_lost = None
        # Only our own cancellation becomes `LockLost`. Any other propagates, as with
        # `asyncio.timeout`.
        interrupted = (
            self._cancelled_holder is not None
            and self._cancelled_holder.uncancel() <= self._cancelling
        )
        await self._lease.__aexit__(kind, error, traceback)
        same_task = self._cancelled_holder is asyncio.current_task()
        if interrupted and same_task and isinstance(error, asyncio.CancelledError):
            raise LockLost(self._name, self._token) from error
        may_be_lost = interrupted or not self._lease.kept
        if error is None and may_be_lost:
            raise LockLost(self._name, self._token)

    def _cancel(self, holder: asyncio.Task[object]) -> None:
        self._cancelled_holder = holder
        holder.cancel()

    async def _acquire(self) -> int:
        try:
            token: int | None = await self._store.propose(AcquireLock(self._name, int(self._lease)))
        except LeaseNotFound:
            raise LockLost(self._name, None) from None
        if token == 0:
            token = await self._wait_in_line()
        await self._lease._confirm()
        if token is None or self._lease.lost:
            raise LockLost(self._name, None)
        return token

    async def _wait_in_line(self) -> int | None:
        """Wait for the lock. Returns the token, or None if the lease has ended. Only this wait has
        the time limit, so a free lock never raises `LockBusy`.
        """
        token: int | None = 0
        try:
            async with asyncio.timeout(self._timeout_s) as limit:
                while token == 0:
                    token = await self._read_ticket()
        except TimeoutError:
            if limit.expired():
                assert self._timeout_s is not None
                raise LockBusy(self._name, self._timeout_s) from None
            raise
        return token

    async def _read_ticket(self) -> int | None:
        try:
            ticket = GetTicket(self._name, int(self._lease), wait=True)
            token: int | None = await self._store.read(ticket)
        except NoLeader, NotYet:
            return 0  # the position in line remains, even while there is no leader
        return token
