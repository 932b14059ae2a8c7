"""One event loop's use of a store: retries, group commit, and the store's clock."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from itertools import compress
from typing import TypeVar

from holon_actors.durable.connection.idling import Cancellable
from holon_actors.durable.errors import StoreUnavailable
from holon_actors.durable.rows import keys, topics
from holon_actors.errors import ConfigError, see_manual
from holon_actors.storage.notifications import can_notify
from holon_actors.storage.shared_table import SharedTable, is_shared
from holon_actors.storage.store import (
    Range,
    Row,
    Snapshot,
    Store,
    StoreFailure,
    Write,
    locked_stores,
)
from holon_actors.util.backoff import backoff_s
from holon_actors.util.loops.loop_clock import is_simulated, precise_clock

_DRIFT = 1e-3  # by which two clocks may differ, in seconds per second
_SLEW = 0.1  # the same, while a time daemon corrects one of them
_SLEW_MAX_S = 1.0

BATCH_WRITES = 1_000
_BATCH_BYTES = 4 << 20  # beyond which a batch takes only small writes
_SMALL_BYTES = 16 << 10
_PASSED_MAX = 1_000  # writes that the search for one batch skips

T = TypeVar("T")
CatchUp = Callable[[], Awaitable[bool]]

POLL_S = 0.2  # between two polls for what other engines have done
UNAVAILABLE_S = 30.0  # after which a method raises `StoreUnavailable`
_LARGE_BATCH = 16  # writes
_PAGE = 1_000  # rows
_STALLED_S = 30.0
_NO_COMMIT = "no commit has finished"

_log = logging.getLogger("holon_actors.durable")


class StoreClock:
    """The store's time between two reads. It lies between a lower and an upper bound, as it is not
    known at which moment of a read the store has read its clock.
    """

    def __init__(self) -> None:
        self._lower = self._upper = 0.0  # the store's time minus the local time
        self._at: float | None = None

    def observe(self, started: float, finished: float, now: float) -> None:
        """Record the store's time `now`, read between the local times `started` and `finished`."""
        lower = now - finished
        upper = now - started + (finished - started) * _SLEW
        if self._at is not None:
            drift = abs(finished - self._at) * _DRIFT
            tighter = (
                max(lower, self._lower - drift),
                min(upper, self._upper + self.margin(finished)),
            )
            if tighter[0] <= tighter[1]:  # else one of the clocks was set
                lower, upper = tighter
        self._lower = lower
        self._upper = upper
        self._at = finished

    def earliest(self, local: float) -> float:
        """Return a time that the store's clock has reached."""
        return local + self._lower

    def latest(self, local: float) -> float:
        """Return a time that the store's clock has not passed, if both clocks have one speed."""
        return local + self._upper

    def margin(self, local: float) -> float:
        """Return by how much the store's clock may be past `latest`, if they have not."""
        elapsed = 0.0 if self._at is None else local - self._at
        return -elapsed if elapsed < 0 else max(min(elapsed * _SLEW, _SLEW_MAX_S), elapsed * _DRIFT)


class IncreasingTimes:
    """Gives submits and messages times whose keys are in the order of the calls."""

    last = 0.0

    def next(self, now: float) -> float:
        """Return `now`, or a little more, so that no two calls return the same microsecond."""
        self.last = max(now, self.last + keys.TICK_S)
        return self.last


# Chooses the writes of each commit, so that no single write holds up the others.
#
# - Writes that share a key are committed in their order. Others may pass each other.
# - Small writes pass the large ones that do not fit into a batch.
# - A failure halves the size of batches, and each success lets it grow again.
# - A write that has failed alone goes to the end of the queue, and stays alone.


@dataclass(slots=True, eq=False)
class QueuedWrite:
    """A write, and the future of its result."""

    write: Write
    applied: asyncio.Future[bool]
    retries_config_errors: bool
    is_repeated: bool = False  # an earlier attempt may have been applied
    failed_alone_at: int | None = None  # the number of successful commits at that time
    is_delayed: bool = False  # it is left out of batches for now
    is_reported: bool = False  # its failures are in the log

    def keys(self) -> list[bytes]:
        """Return the keys that the write guards, puts or deletes."""
        write = self.write
        return [write.key, *write.deletes, *[key for key, _ in write.puts]]

    def size(self) -> int:
        """Return the number of bytes in its values."""
        return len(self.write.value or b"") + sum([len(value) for _, value in self.write.puts])


class WriteQueue:
    """The writes that wait for a commit."""

    def __init__(self) -> None:
        self.waiting: list[QueuedWrite] = []
        self._max_writes = BATCH_WRITES
        self._successes = 0

    def take_batch(self, max_writes: int) -> list[QueuedWrite]:
        """Remove and return the writes of the next commit."""
        if len(self.waiting) <= 1:  # the usual case, in which there is nothing to compare
            return self._take_single()
        max_writes = min(max_writes, self._max_writes)
        batch: list[QueuedWrite] = []
        later: list[QueuedWrite] = []
        seen: set[bytes] = set()
        batch_bytes = 0
        for at, queued in enumerate(self.waiting):
            if batch and (len(batch) >= max_writes or len(later) >= _PASSED_MAX):
                later += self.waiting[at:]
                break
            if queued.applied.done():
                continue
            touched = queued.keys()
            size = queued.size()
            is_alone = queued.failed_alone_at is not None
            fits = not is_alone and (batch_bytes < _BATCH_BYTES or size <= _SMALL_BYTES)
            if (fits or not batch) and not queued.is_delayed and seen.isdisjoint(touched):
                batch.append(queued)
                batch_bytes += size
                if is_alone:
                    max_writes = 1
            else:
                later.append(queued)
            seen.update(touched)
        self.waiting = later
        return batch

    def _take_single(self) -> list[QueuedWrite]:
        batch = self.waiting
        if not batch or batch[0].is_delayed:
            return []
        self.waiting = []
        return [] if batch[0].applied.done() else batch

    def note_success(self) -> None:
        """Note that a batch was committed."""
        self._successes += 1
        if self._max_writes < BATCH_WRITES:
            self._max_writes = min(self._max_writes + self._max_writes // 4 + 1, BATCH_WRITES)

    def put_back(self, batch: list[QueuedWrite]) -> QueuedWrite | None:
        """Take back a batch that has failed. Returns its write if that seems to be the cause: it
        has failed alone twice, and another commit has succeeded in between.
        """
        for queued in batch:
            queued.is_repeated = True
        if len(batch) > 1:
            self._max_writes = (len(batch) + 1) // 2
            self.waiting[:0] = [queued for queued in batch if not queued.applied.done()]
            return None
        (queued,) = batch
        if queued.applied.done():
            return None
        is_cause = queued.failed_alone_at not in (None, self._successes)
        queued.failed_alone_at = self._successes
        self._append_with_followers(queued)
        return queued if is_cause else None

    def _append_with_followers(self, first: QueuedWrite) -> None:
        """Put a write at the end, and behind it those that must not pass it."""
        others: list[QueuedWrite] = []
        followers = [first]
        blocked = set(first.keys())
        for queued in self.waiting:
            touched = queued.keys()
            if blocked.isdisjoint(touched):
                others.append(queued)
            else:
                followers.append(queued)
                blocked.update(touched)
        self.waiting = others + followers


class StoreConnection:
    """Reads and writes of one event loop. They are retried until they succeed or are cancelled.

    An error that retries cannot help, such as a wrong password, is raised as `ConfigError`.
    Work that has no caller to report it to gets the view `background`, which retries it too.
    `foreground` leads back. `catch_up` is `StagedCalls.catch_up`.
    """

    __slots__ = ("__dict__", "__weakref__", "is_background")  # the views differ only in the last

    has_other_engines = True  # False in a test, where it is useless to wait for one

    def __init__(
        self, store: Store, context: Context | None = None, catch_up: CatchUp | None = None
    ) -> None:
        self.foreground: StoreConnection = self
        self.background: StoreConnection = object.__new__(type(self))
        self.background.__dict__ = self.__dict__
        self.is_background, self.background.is_background = False, True
        self.store = store
        self.loop = loop = asyncio.get_running_loop()
        self.rng = _rng_of(loop)
        self.local_time = precise_clock(loop)
        self.ordered = IncreasingTimes().next
        self.failure: str | None = None  # of the last commit, or else of the last read
        self.had_outage = False
        self.failed_commits = 0  # each of them may still be applied
        self.on_commit: Callable[[float], None] = lambda seconds: None
        self.catch_up = catch_up or _never
        self._failures: dict[str, str] = {}  # by operation
        self._watched: dict[str, Cancellable] = {}  # see `watch`
        self._context = context or copy_context()
        self._clock = StoreClock()
        self._queue = WriteQueue()
        self._batch: list[QueuedWrite] = []  # in flight
        self._committer: asyncio.Task[None] | None = None
        self._last_commit = (0.0, 0.0)  # when it started and finished
        self._notifying = store if can_notify(store) else None
        self._throttle = topics.Throttle()

    @property
    def is_listening(self) -> bool:
        """True while a `Subscription` is expected to get the notifications of other processes."""
        return self._notifying is not None and self._notifying.is_listening

    # --- time and randomness ---

    def now(self) -> float:
        """Return a time that the store's clock has reached. It is known after the first read."""
        return self._clock.earliest(self.local_time())

    def in_seconds(self, seconds: float) -> float:
        """Return a time of the store's clock that is about `seconds` from now, rather later."""
        return self._clock.latest(self.local_time()) + seconds

    def due_in(self, seconds: float) -> float:
        """Return the time of a timer. It is at least `seconds` from now, also if clocks drift."""
        local = self.local_time()
        return self._clock.latest(local) + self._clock.margin(local) + seconds

    def note_time(self, now: float) -> None:
        """Record the exact time of the store's clock, which only a simulation knows."""
        local = self.local_time()
        self._clock.observe(local, local, now)

    def call_at(self, due: float, callback: Callable[[], None], context: Context) -> Cancellable:
        """Call back when the store's clock should have reached a time, or else in an hour."""
        delay_s = min(max(due - self.now(), 0) + 1e-3, 3600.0)
        return self.loop.call_later(delay_s, callback, context=context)

    def call_later(
        self, delay_s: float, callback: Callable[[], None], context: Context | None = None
    ) -> Cancellable:
        """Call back after some seconds of `local_time`."""
        return self.loop.call_later(delay_s, callback, context=context)

    def poll_until(self, delay_s: float, callback: Callable[[], None]) -> Cancellable:
        """Call back after some seconds, or for the next poll if that comes first."""
        return self.loop.call_later(min(delay_s, POLL_S), callback)

    def new_row_version(self) -> int:
        """Return a new row version."""
        return self.rng.getrandbits(63) or 1

    # --- reading ---

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        """See `Store.read`."""

        async def attempt() -> Snapshot:
            started = self.local_time()
            snapshot = await self.store.read(ranges, counted)
            self._clock.observe(started, self.local_time(), snapshot.now)
            return snapshot

        return await self._retried("read", attempt)

    async def get(self, wanted: Sequence[bytes]) -> list[Row | None]:
        """Return the rows with these keys."""
        found: list[Row | None] = []
        for at in range(0, len(wanted), _PAGE):
            ranges = [keys.only(key) for key in wanted[at : at + _PAGE]]
            snapshot = await self.read(ranges)
            found += [rows[0] if rows else None for rows in snapshot.rows]
        return found

    async def get_job(self, job_id: str, *others: bytes) -> list[Row | None]:
        """Return the row of a job and some others, for a caller. It also finds a job that an
        application has committed and that no engine has seen.
        """
        wanted = [keys.head(job_id), *others]
        rows = await self.get(wanted)
        return await self.get(wanted) if rows[0] is None and await self.catch_up() else rows

    async def shared_table(self) -> SharedTable:
        """Return the table of a store in PostgreSQL."""
        store = self.store
        assert is_shared(store)
        known = store.known_table
        return known or await self._retried("table", store.shared_table)

    async def scan(self, wanted: Range, page: int = _PAGE) -> AsyncIterator[Sequence[Row]]:
        """Yield the rows of a range in pages. Each page is a snapshot of its own."""
        start = wanted.start
        while True:
            (rows,) = (await self.read([Range(start, wanted.end, page)])).rows
            if rows:
                yield rows
            if len(rows) < page:
                return
            start = rows[-1].key + b"\x00"

    # --- writing ---

    def write(self, write: Write) -> asyncio.Future[bool]:
        """Commit a write together with the others that wait. The result is False if the guarded row
        has another version than expected, also if another writer has changed it since this write
        was applied without a response.
        """
        locked = not self.is_background and locked_stores.get()
        if locked and (self.store in locked or self.store.name in locked):
            raise ConfigError(
                "a signal handler cannot write to the store while it interrupts a submit: set a"
                " flag in the handler, or write from a thread that it does not wait for"
            )
        queued = QueuedWrite(write, self.loop.create_future(), self.is_background)
        self._queue.waiting.append(queued)
        self._start_committer()
        return queued.applied

    async def write_now(self, write: Write) -> bool:
        """Commit a write alone, without waiting for those in the queue. The result is False if the
        guarded row has another version than expected, also if a failed attempt was applied.
        """
        (is_applied,) = await self.commit_now([write])
        return is_applied

    async def commit_now(self, writes: Sequence[Write]) -> Sequence[bool]:
        """Like `write_now`, for writes that have to be in one commit. They share no key."""
        commit = partial(self.store.commit, writes)
        applied = await self._retried("write_now", commit)
        self._notify(compress(writes, applied))
        return applied

    def _notify(self, applied: Iterable[Write]) -> None:
        found = 0 if self._notifying is None else topics.topics_of(applied)
        signals = found and self._throttle.signals_for(found, self.local_time())
        if signals and self._notifying is not None:
            self._notifying.notify(signals)

    async def _retried(self, operation: str, attempt: Callable[[], Awaitable[T]]) -> T:
        failed = 0
        while True:
            try:
                result = await attempt()
            except (StoreFailure, ConfigError) as error:
                if isinstance(error, ConfigError) and not self.is_background:
                    raise
                failed += 1
                await self._back_off(operation, error, failed)
            else:
                self.note_success(operation)
                return result

    def _start_committer(self) -> None:
        if self._committer is None:
            task = self.loop.create_task(self._commit(), context=self._context.copy())
            self._committer = None if task.done() else task  # an eager task may have finished

    async def _commit(self) -> None:
        task = asyncio.current_task()
        try:
            await self._commit_all()
        except BaseException:
            if self._committer is task:
                for queued in self._unfinished():
                    queued.applied.cancel()
            raise
        finally:
            if self._committer is task:
                self._committer = None
                self._batch = []
                self.note_success(_NO_COMMIT)

    async def _commit_all(self) -> None:
        failed = 0
        max_writes = self._first_batch_size()
        while batch := self._queue.take_batch(max_writes):
            self._batch = batch
            max_writes = BATCH_WRITES
            started = self.local_time()
            self.watch(_NO_COMMIT)
            try:
                await self._commit_batch(batch)
            except (StoreFailure, ConfigError) as error:
                failed += 1
                if (cause := self._requeue(batch, error)) is not None:
                    self._delay(cause, error, self.local_time() - started)
                elif self._queue.waiting:
                    await self._back_off("commit", error, failed)
            except Exception as error:  # noqa: BLE001  # later writes must not wait for ever
                self._fail_batch(batch, error)
            else:
                failed = 0
                self._queue.note_success()
                self.note_success("commit")
                self.note_success(_NO_COMMIT)
                self._last_commit = started, self.local_time()
                self.on_commit(self._last_commit[1] - started)

    def _delay(self, queued: QueuedWrite, error: Exception, took_s: float) -> None:
        """Leave the store to the other writes for as long as this one has taken to fail."""

        def retry() -> None:
            queued.is_delayed = False
            if self._queue.waiting:
                self._start_committer()

        if not queued.is_reported:
            queued.is_reported = True
            name = self.store.name
            _log.warning(
                "store %s: the write of %r fails, retrying: %s", name, queued.write.key, error
            )
        queued.is_delayed = True
        self.loop.call_later(max(took_s, POLL_S), retry, context=self._context)

    def _unfinished(self) -> list[QueuedWrite]:
        return [*self._batch, *self._queue.waiting]

    def _fail_batch(self, batch: list[QueuedWrite], error: Exception) -> None:
        _log.error("store %s: internal error in a commit", self.store.name, exc_info=error)
        for queued in batch:
            if queued.retries_config_errors:
                queued.applied.cancel()
            elif not queued.applied.done():
                queued.applied.set_exception(error)

    def _first_batch_size(self) -> int:
        """Return the maximum number of writes for a commit that follows an idle period.

        Writers that share every commit all wait at the same time, while the event loop is idle. As
        two groups, one runs during the commit of the other. That costs a further commit, which
        pays if they take longer to run than to commit.
        """
        (started, finished) = self._last_commit
        waiting = len(self._queue.waiting)
        has_slow_writers = 0 < finished - started < self.local_time() - finished
        is_halved = waiting >= _LARGE_BATCH and has_slow_writers
        return min((waiting + 1) // 2, BATCH_WRITES) if is_halved else BATCH_WRITES

    async def _commit_batch(self, batch: list[QueuedWrite]) -> None:
        writes = [queued.write for queued in batch]
        results = await self.store.commit(writes)
        self._notify(compress(writes, results))
        unsure = []
        for queued, applied in zip(batch, results, strict=True):
            if queued.is_repeated and not applied:
                unsure.append(queued)
            elif not queued.applied.done():
                queued.applied.set_result(applied)
        if not unsure:
            return
        snapshot = await self.store.read([keys.only(queued.write.key) for queued in unsure])
        for queued, rows in zip(unsure, snapshot.rows, strict=True):
            write = queued.write
            if not queued.applied.done():
                applied = rows[0].stamp == write.stamp if rows else write.value is None
                queued.applied.set_result(applied)

    def _requeue(self, batch: list[QueuedWrite], error: Exception) -> QueuedWrite | None:
        self.failed_commits += 1
        for queued in batch:
            is_final = isinstance(error, ConfigError) and not queued.retries_config_errors
            if is_final and not queued.applied.done():
                queued.applied.set_exception(error)
        return self._queue.put_back(batch)

    def detach(self, applied: asyncio.Future[bool]) -> None:
        """Continue a write as background work, because its caller has stopped waiting."""
        for queued in self._unfinished():
            if queued.applied is applied:
                queued.retries_config_errors = True

    def close(self) -> None:
        """Cancel the writes that are not committed yet, except those that a caller waits for."""
        while self._watched:
            self._watched.popitem()[1].cancel()
        unfinished = self._unfinished()
        for queued in unfinished:
            if queued.retries_config_errors:
                queued.applied.cancel()
        if self._committer is not None and all(each.applied.done() for each in unfinished):
            self._committer.cancel()
            self._committer = None
            self._batch = []
            self._queue.waiting = []

    # --- failures ---

    @asynccontextmanager
    async def time_limit(
        self, job_id: str | None = None, seconds: float | None = None
    ) -> AsyncIterator[None]:
        """Raise `StoreUnavailable` if the block takes `seconds`, by default 30."""
        seconds = UNAVAILABLE_S if seconds is None else seconds
        limit = asyncio.timeout(seconds)
        try:
            async with limit:
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            reason = self.failure or f"no response within {seconds:g} s"
            raise StoreUnavailable(self.store.name, reason, job_id) from None

    async def _back_off(self, operation: str, error: Exception, failed: int) -> None:
        if failed > 1:  # one failure is routine, such as a connection that was idle for too long
            self._note_failure(operation, str(error))
            self.had_outage = True
            self.failure = self._failures.get("commit") or str(error)
        await asyncio.sleep(backoff_s(failed, 0.02, 0.5, "exponential") * self.rng.uniform(0.5, 1))

    def watch(self, problem: str) -> None:
        """Log a problem, and make it the `failure`, unless `note_success` follows within 30 s."""
        if problem not in self._watched and self.has_other_engines:
            report = partial(self._note_failure, problem, f"for {_STALLED_S:g} s, {problem}")
            self._watched[problem] = self.call_later(_STALLED_S, report, self._context)

    def _note_failure(self, operation: str, reason: str) -> None:
        if not self._failures:
            text = "store %s is unavailable, retrying: %s" + see_manual(StoreUnavailable)
            _log.warning(text, self.store.name, reason)
            self.failure = reason
        self._failures[operation] = reason

    def note_success(self, operation: str) -> None:
        """Note that an operation has succeeded, or that a problem of `watch` is over."""
        if (timer := self._watched.pop(operation, None)) is not None:
            timer.cancel()
        if self._failures and self._failures.pop(operation, None) is not None:
            self.failure = next(iter(self._failures.values()), None)
            if self.failure is None:
                _log.info("store %s is available again", self.store.name)


async def _never() -> bool:
    return False


def connect(
    store: Store, context: Context | None = None, catch_up: CatchUp | None = None
) -> StoreConnection:
    """Return a connection for the running event loop. The store of a test has its own kind."""
    own: Callable[[Context | None], StoreConnection] | None = getattr(
        store, "holon_connection", None
    )
    return StoreConnection(store, context, catch_up) if own is None else own(context)


def _rng_of(loop: asyncio.AbstractEventLoop) -> random.Random:
    """Return a source of row versions and ids. In a simulation they do not come from the tape, as
    they have to differ also when a failing run is shrunk.
    """
    seed = None
    if is_simulated(loop):
        key = "holon_store_connections"
        seed = vars(loop)[key] = vars(loop).get(key, 0) + 1
    return random.Random(seed)  # noqa: S311  # unique, but no secret
