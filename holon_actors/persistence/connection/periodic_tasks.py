"""The building blocks of a durable engine's background work.

Other processes change the store at any time, so most of that work is polling.

- A `PeriodicTask` describes repeated work. An actor in `supervisor` runs it.
- A `Subscription` turns the store's notifications (see `rows.topics`) into calls on the event loop,
  and a `Sleeper` uses one to end the wait between two polls early.
- `Waiters` lets many callers share one polling task.
- `BackgroundTasks` keeps an engine's asyncio tasks, so that they stop with it at the latest.
- `SharedReads` combines many small reads into one request.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from typing import Any

from holon_actors.persistence.connection.idling import Idle, park
from holon_actors.persistence.connection.store_connection import StoreConnection
from holon_actors.persistence.rows import topics
from holon_actors.storage.notifications import MISSED, can_notify
from holon_actors.storage.store import Range, Snapshot

_BUSY_POLL_S = 0.01  # The interval of `Subscription`'s calls while notifications are frequent.
# A shared read that has failed is retried in parts of this size. Many large states may be too much
# for the server's `statement_timeout`.
_PART_READS = 8


_log = logging.getLogger("holon_actors.durable")


# --- waiting for changes in the store ---


class Subscription:
    """Calls `wake` on the event loop for each notification with one of `topic_bits`, until `close`.
    While notifications are frequent, it calls `wake` at a fixed interval instead. With `if_missed`,
    it also does so when the listener connects, or loses its connection.
    """

    def __init__(
        self,
        connection: StoreConnection,
        topic_bits: int,
        wake: Callable[[], None],
        *,
        if_missed: bool = True,
    ) -> None:
        self._connection = connection
        self._signals = topic_bits | topics.busy(topic_bits) | (MISSED if if_missed else 0)
        self._busy = topics.busy(topic_bits)
        self._wake: Callable[[], None] | None = wake
        self._context = copy_context()
        self._pace = topics.Pace()
        self._busy_at = -math.inf  # When notifications were last found to be frequent.
        self._timer: asyncio.TimerHandle | None = None
        store = connection.store
        self._stop = store.listen(self._receive) if can_notify(store) else None

    def close(self) -> None:
        """Make no further call."""
        self._wake = None
        if self._stop is not None:
            self._stop()
        if self._timer is not None:
            self._timer.cancel()

    def _receive(self, signals: int) -> None:
        """Pass a notification to the event loop. This may run in any thread."""
        if signals & self._signals:
            with suppress(RuntimeError):  # the loop is closed
                loop = self._connection.loop
                loop.call_soon_threadsafe(self._take, signals, context=self._context)

    def _take(self, signals: int) -> None:
        """Handle a notification on the event loop. A pending timer makes the call instead."""
        now = self._connection.local_time()
        if self._pace.is_exceeded_by_event(now) or signals & self._busy:
            self._busy_at = now
        if self._timer is None:
            self._call()

    def _call(self) -> None:
        """Call `wake`, and plan the next call if notifications have been frequent lately."""
        self._timer = None
        if self._wake is not None:
            if 0 <= self._connection.local_time() - self._busy_at < topics.BUSY_S:
                self._timer = self._connection.loop.call_later(_BUSY_POLL_S, self._call)
            self._wake()


class Sleeper:
    """The waits between the polls of a task. A wake-up during a poll ends the next wait."""

    def __init__(self, connection: StoreConnection, topic_bits: int) -> None:
        self._connection = connection
        self._is_due = asyncio.Event()
        self._topics = topic_bits
        self._subscription: Subscription | None = None
        self._users = 0  # How many `listening` blocks are open.
        self.wakeups = 0  # Counts the calls of `wake`.

    @contextmanager
    def listening(self) -> Iterator[None]:
        """Let notifications end the waits within a block. Blocks may overlap."""
        if self._subscription is None:
            self._subscription = Subscription(self._connection, self._topics, self.wake)
        subscription = self._subscription
        self._users += 1
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._subscription = None
                subscription.close()

    def wake(self) -> None:
        """End the current wait, or the next one."""
        self.wakeups += 1
        self._is_due.set()

    async def sleep(self, at_least_s: float, delay_s: float, took_s: float) -> None:
        """Wait for a wake-up or for `delay_s`, but for no less than `at_least_s`. `took_s` is the
        duration of the last poll, which a simulation needs.
        """
        connection = self._connection
        timer = park(connection.store, Idle(max(delay_s, at_least_s)), took_s, self.wake)
        timer = timer or connection.loop.call_later(delay_s, self.wake)
        try:
            if at_least_s >= _BUSY_POLL_S / 10:
                await asyncio.sleep(at_least_s)
            await self._is_due.wait()
        finally:
            timer.cancel()
        self._is_due.clear()


class Waiters[K, T]:
    """The callers that one task serves, by what they wait for. The first one starts the task."""

    def __init__(self, connection: StoreConnection, context: Context | None) -> None:
        # The futures of the callers by key. The serving task may remove entries.
        self.futures: dict[K, dict[asyncio.Future[T], None]] = {}
        self._loop = connection.loop
        self._context = context
        self._count = 0  # How many callers are waiting.
        self._task: asyncio.Task[None] | None = None

    async def wait(self, key: K, serve: Callable[[], Coroutine[Any, Any, None]]) -> T:
        """Return the result that the task, which runs `serve`, has for a key."""
        future: asyncio.Future[T] = self._loop.create_future()
        futures = self.futures.setdefault(key, {})
        futures[future] = None
        self._count += 1
        if self._task is None or self._task.done():
            context = None if self._context is None else self._context.copy()
            self._task = self._loop.create_task(serve(), context=context)
        try:
            return await future
        finally:
            self._count -= 1
            del futures[future]
            if not futures and self.futures.get(key) is futures:
                del self.futures[key]

    def close_if_idle(self) -> None:
        """Cancel the task, unless a caller waits."""
        if self._task is not None and not self._count:
            self._task.cancel()
            self._task = None

    def resolve(self, futures: Iterable[asyncio.Future[T]], result: T | Exception) -> None:
        """Give a result or an error to those callers that still wait."""
        for future in futures:
            if future.done():
                continue
            if isinstance(result, Exception):
                future.set_exception(result)
            else:
                future.set_result(result)


# --- the tasks of an engine ---


class BackgroundTasks:
    """Starts tasks in an engine's `context`, and logs their errors."""

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context, engine_id: str) -> None:
        self.context = context
        self._loop = loop
        self._engine_id = engine_id
        self._tasks: dict[asyncio.Task[None], None] = {}

    def spawn(
        self, work: Coroutine[Any, Any, None], context: Context | None = None
    ) -> asyncio.Task[None]:
        """Start a task, by default in a copy of the engine's context."""
        context = context or self.context.copy()
        if self._loop.get_task_factory() is None:
            task = self._loop.create_task(work, context=context)
        else:  # an eager task could finish before its caller has stored it
            task = asyncio.Task(work, loop=self._loop, context=context)
        self._tasks[task] = None
        task.add_done_callback(self._task_finished, context=self.context)
        return task

    def _task_finished(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            _log.error("engine %s: internal error", self._engine_id, exc_info=error)

    def cancel(self) -> None:
        """Cancel all tasks."""
        for task in self._tasks:
            task.cancel()

    async def wait(self, timeout_s: float) -> None:
        """Return when all tasks have finished, or after `timeout_s`."""
        if self._tasks:
            await asyncio.wait(list(self._tasks), timeout=timeout_s)


@dataclass(eq=False, repr=False)
class SharedReads:
    """Lets up to `reads_max` small reads of jobs or entities share one request to the store. Each
    starts after its call, and is retried until it succeeds.
    """

    _connection: StoreConnection
    _spawn: Callable[[Coroutine[Any, Any, None]], Any]
    _reads_max: int = 200
    _queue: list[tuple[Sequence[Range], asyncio.Future[Snapshot]]] = field(default_factory=list)
    _is_reading: bool = False

    def read(self, *ranges: Range) -> asyncio.Future[Snapshot]:
        """See `Store.read`."""
        future: asyncio.Future[Snapshot] = self._connection.loop.create_future()
        self._queue.append((ranges, future))
        if not self._is_reading:
            self._is_reading = True
            self._spawn(self._serve())
        return future

    async def _serve(self) -> None:
        """Make one request for each batch of queued reads, and give each read its own rows."""
        try:
            split_count = 0  # So many reads at the start of the queue have failed together.
            while self._queue:
                batch = self._queue[: _PART_READS if split_count > 0 else self._reads_max]
                all_ranges: list[Range] = []
                for ranges, _ in batch:
                    all_ranges += ranges
                snapshot: Snapshot | None
                if len(batch) > _PART_READS:
                    snapshot = await self._connection.try_read(all_ranges)
                else:
                    snapshot = await self._connection.background.read(all_ranges)
                if snapshot is None:
                    split_count = len(batch)
                    continue
                split_count -= len(batch)
                del self._queue[: len(batch)]
                start = 0
                for ranges, future in batch:
                    end = start + len(ranges)
                    if not future.done():
                        future.set_result(Snapshot(snapshot.now, snapshot.rows[start:end]))
                    start = end
        finally:
            self._is_reading = False


@dataclass(eq=False, repr=False)
class PeriodicTask:
    """Work that is repeated. `work` returns the seconds until its next call, or an `Idle`. A
    notification with one of the `topics` triggers it, after the seconds that `wait_s` returns.
    """

    name: str
    work: Callable[[], Awaitable[float | Idle]]
    topics: int = 0
    # The actor that runs the work sets this, and `trigger` calls it.
    on_due: Callable[[], None] | None = None
    is_due: bool = False  # True from a `trigger` until the work starts.
    wait_s: Callable[[], float] = lambda: 0.0

    def trigger(self) -> None:
        """Have the work done once more, as soon as possible."""
        if not self.is_due and self.on_due is not None:
            self.is_due = True
            self.on_due()
