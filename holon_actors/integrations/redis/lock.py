"""A lock that programs on several hosts share through Redis.

The lock is a key that names its owner and expires after `ttl`. A background task renews it three
times per `ttl`. A local timer runs out slightly before the key can expire, and cancels the owner's
block unless a renewal has succeeded by then.

A second key counts the *fencing tokens*. Each new owner gets a higher number, by which the
protected resource can reject an earlier owner.
"""

import asyncio
import logging
import secrets
import threading
from collections import deque
from concurrent.futures import Future
from types import TracebackType

from holon_actors import errors
from holon_actors.errors import ConfigError
from holon_actors.flows.durations import Duration
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis.connection import is_outage
from holon_actors.integrations.redis.eviction import LOCKS, eviction_check
from holon_actors.integrations.redis.scripts import LOCK, RENEW, free
from holon_actors.integrations.redis.shared_clients import SharedClient, check_url
from holon_actors.integrations.store_outages import mark_store_outage
from holon_actors.telemetry.store_losses import count_loss
from holon_actors.typed_values.setting_checks import check_seconds
from holon_actors.typed_values.units import to_seconds
from holon_actors.util.forks import this_process
from holon_actors.util.wire_names import wire_named

LOOK_S = 0.05  # the interval between attempts to take a lock that is held
_TRUSTED = 0.98  # the part of the ttl that an owner relies on, as clocks drift and timers are late
_EXPIRED = "expired while it was held"
_GONE = f"{_EXPIRED}, or Redis lost it (eviction, failover or restart)"

_logger = logging.getLogger("holon_actors")


@wire_named("holon_actors.integrations.redis.lock.LockLost")
class LockLost(errors.LockLost, RuntimeError):
    """The lock was lost while it was held: it could not be renewed in time, or Redis lost it."""


class _LocalLock:
    """Lets tasks take turns in the order of their arrival, also if they run in different threads.

    An `asyncio.Lock` would not do, as it cannot wake a task of another event loop.
    """

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._is_taken = False
        self._waiters: deque[Future[None]] = deque()

    async def acquire(self) -> None:
        """Wait until all earlier tasks have released this lock."""
        with self._mutex:
            if not self._is_taken:
                self._is_taken = True
                return
            waiter: Future[None] = Future()
            self._waiters.append(waiter)
        try:
            await asyncio.wrap_future(waiter)
        except asyncio.CancelledError:
            # A waiter that cannot be cancelled has just been given the lock, and must pass it on.
            if not waiter.cancel():
                self.release()
            raise

    def release(self) -> None:
        """Give the lock to the first task that still waits."""
        with self._mutex:
            while self._waiters:
                waiter = self._waiters.popleft()
                if waiter.set_running_or_notify_cancel():
                    waiter.set_result(None)
                    return
            self._is_taken = False


class RedisLock:
    """A distributed lock: `async with RedisLock(url=url, name="report") as token:`.

    The lock is renewed while the block runs, and expires `ttl` seconds after its owner dies.
    `token` is a fencing token, larger than that of every earlier owner. Send it to the resource
    that the lock protects, and reject smaller tokens there: an owner that was paused for longer
    than `ttl` does not know that it has lost the lock. A running owner finds out before the
    lock can expire: the block is cancelled and raises `LockLost`.

    - The lock is not reentrant. A task that enters the same `RedisLock` again gets `ConfigError`.
    - Redis counts the tokens, so they restart at 1 if Redis loses its data or evicts the counter,
      and a failover can repeat the latest ones. If that is not acceptable, use the locks of the
      Raft store.
    - If Holon cannot release the lock when the block exits, it logs the failure and the lock
      expires.
    - `holon_actors.LockLost` catches the loss of both a Redis lock and a Raft lock.

    The connection of a released lock stays open for up to 30 s, for the next lock.
    """

    _shared: SharedClient  # set while a task takes or holds the lock

    def __init__(self, *, url: str, name: str, ttl: Duration = 10.0) -> None:
        ttl = to_seconds("ttl", ttl)
        check_seconds("ttl", ttl)
        check_url(url)
        self._url = url
        self._eviction = eviction_check(url, LOCKS)
        self._key = f"{{{name}}}:lock"
        self._fence_key = f"{{{name}}}:fence"
        self._ttl_ms = max(1, int(1000 * ttl))
        self._trusted_s = _TRUSTED * self._ttl_ms / 1000
        self._lost_at = 0.0  # when the lock counts as lost, unless it is renewed before
        self._id = secrets.token_hex(8)
        self._cancelling = 0  # the holder's count of cancellations when it entered the block
        self._loss = ""  # how the lock was lost, for the message of `LockLost`
        self._start()

    def _start(self) -> None:
        """Create the state of one process. A forked process does not hold its parent's lock."""
        self._process = this_process()
        self._renewing: asyncio.Task[None] | None = None
        # The task that is in the block. None once it has been told that the lock is lost.
        self._holder: asyncio.Task[object] | None = None
        # Tasks that share this object take turns, because they also share its name as an owner.
        self._local_lock = _LocalLock()

    @property
    def _owner(self) -> str:
        return f"{this_process()}-{self._id}"  # A copy in another process is another owner.

    async def __aenter__(self) -> int:
        """Wait for the lock. Raises `ConfigError` if this task has it already."""
        if self._process != this_process():
            self._start()
        # The task would wait for itself forever, because the lock keeps being renewed.
        if self._holder is asyncio.current_task():
            raise ConfigError(f"{self._key} is already held by this task, and is not reentrant")
        await self._local_lock.acquire()
        try:
            self._shared = SharedClient.borrow(self._url)
        except BaseException:
            self._local_lock.release()
            raise
        try:
            token, asked_at = await self._take()
        except BaseException as error:
            if is_outage(error):
                mark_store_outage(error)
            await self._leave()
            raise
        self._holder = asyncio.current_task()
        assert self._holder is not None
        self._cancelling = self._holder.cancelling()
        self._lost_at = asked_at + self._trusted_s
        self._renewing = asyncio.get_running_loop().create_task(self._hold(asked_at))
        return token

    async def _take(self) -> tuple[int, float]:
        """Wait for the lock. Return the token, and the time of the successful request.

        The server starts the `ttl` no earlier than that time, so the owner can safely count from
        it.
        """
        take = self._shared.client.register_script(LOCK)
        clock = asyncio.get_running_loop().time
        if self._eviction.is_due:
            await self._eviction.run(self._shared.client, self._key)
        while True:
            asked_at = clock()
            try:
                token = await take([self._key, self._fence_key], (self._owner, self._ttl_ms))
            except asyncio.CancelledError:  # The server may have granted the lock already.
                await free(self._shared.client, self._key, self._owner)
                raise
            if token:
                if clock() < asked_at + self._trusted_s:
                    return int(token), asked_at
                _logger.warning("retrying to acquire %s: Redis took longer than ttl", self._key)
            await asyncio.sleep(LOOK_S)

    async def _hold(self, asked_at: float) -> None:
        """Keep renewing the lock. A timer signals its loss, because a renewal may hang."""
        renew = self._shared.client.register_script(RENEW)
        loop = asyncio.get_running_loop()
        ttl_s = self._ttl_ms / 1000
        expiry = loop.call_at(self._lost_at, self._lose)
        try:
            while self._holder is not None:
                await asyncio.sleep(asked_at + ttl_s / 3 - loop.time())
                asked_at = loop.time()
                try:
                    is_held = await renew([self._key], [self._owner, self._ttl_ms])
                except Exception as error:  # noqa: BLE001
                    # Redis may be back before the lock expires.
                    _logger.warning("a lock could not be renewed: %s", error)
                    continue
                expiry.cancel()
                if is_held:
                    self._lost_at = asked_at + self._trusted_s
                    expiry = loop.call_at(self._lost_at, self._lose)
                else:
                    count_loss("lock")
                    self._lose(_GONE)
        finally:
            expiry.cancel()

    def _lose(self, how: str = _EXPIRED) -> None:
        """Note that the lock is lost, and cancel the task that is in the block."""
        self._loss = how
        holder, self._holder = self._holder, None
        if holder is not None and self._renewing is not None:
            self._renewing.cancel()
            holder.cancel()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._renewing is not None
        is_lost = self._holder is None
        self._holder = None
        # The timer has not run if the block kept the event loop busy until its end.
        is_late = error is None and asyncio.get_running_loop().time() >= self._lost_at
        try:
            await end_tasks(self._renewing)
            if is_lost:
                task = asyncio.current_task()
                assert task is not None
                if task.uncancel() > self._cancelling and isinstance(error, asyncio.CancelledError):
                    return  # As with `asyncio.timeout`, a cancellation from elsewhere is passed on.
            if is_lost or is_late:
                how = self._loss if is_lost else _EXPIRED
                lost = LockLost(f"{self._key} {how}")
                mark_store_outage(lost)
                raise lost from error
        finally:
            await self._leave(frees=not is_lost)

    async def _leave(self, *, frees: bool = False) -> None:
        """Return the client, and let the next task use this object.

        With `frees`, the lock is released first.
        """
        try:
            if frees and not await free(self._shared.client, self._key, self._owner):
                count_loss("lock")
                _logger.warning("%s %s", self._key, _GONE)
        finally:
            self._shared.give_back()
            self._local_lock.release()
