"""A store in the memory of one process, for tests.

`Table` is also the shortest exact statement of what the operations of any store mean.

A row's *stamp* changes with each write to it. A write *holds* if its *guarded* row, `write.key`,
has the stamp that the write expects. Only such writes are applied (see `store.py`).
"""

import asyncio
import threading
import time
import weakref
from bisect import bisect_left, insort
from collections.abc import Callable, Sequence
from itertools import compress

from holon_actors.storage.store import ABSENT, Range, Row, Snapshot, Write, with_joined


class Table:
    """The rows of a store, and the meaning of its operations."""

    def __init__(self) -> None:
        self.rows: dict[bytes, Row] = {}
        self._keys: list[bytes] = []  # sorted

    def read(self, now: float, ranges: Sequence[Range], counted: Sequence[Range]) -> Snapshot:
        """See `Store.read`."""
        rows = [
            [self.rows[self._keys[index]] for index in self._positions(key_range)]
            for key_range in ranges
        ]
        return Snapshot(now, rows, [len(self._positions(key_range)) for key_range in counted])

    def commit(self, writes: Sequence[Write]) -> list[bool]:
        """See `Store.commit`."""
        held = [self.holds(write) for write in writes]
        applied = with_joined(compress(writes, held))
        guarded = {write.key for write in writes}
        for write in applied:
            for start, end in write.clears:
                inside = [self._keys[index] for index in self._positions(Range(start, end))]
                for key in inside:
                    if key not in guarded:
                        self._set(key, write.stamp, None)
        for write in applied:
            for key in write.deletes:
                self._set(key, write.stamp, None)
            for key, value in ((write.key, write.value), *write.puts):
                self._set(key, write.stamp, value)
        return held

    def get_stamp(self, key: bytes) -> int:
        """Return the stamp of a row, or `ABSENT`."""
        row = self.rows.get(key)
        return ABSENT if row is None else row.stamp

    def holds(self, write: Write) -> bool:
        """Return whether a commit would apply a write now."""
        if write.requires and not all(key in self.rows for key in write.requires):
            return False
        if write.permit and write.permit not in self.rows:
            return False
        row = self.rows.get(write.key)
        stamp = ABSENT if row is None else row.stamp
        return write.expected == stamp and all(map(self.holds, write.joined))

    def _positions(self, key_range: Range) -> range:
        """Return the indexes in `_keys` of the rows in a range, in the range's order."""
        inside = range(
            bisect_left(self._keys, key_range.start), bisect_left(self._keys, key_range.end)
        )
        if key_range.reverse:
            inside = inside[::-1]
        return inside[: key_range.limit]

    def _set(self, key: bytes, stamp: int, value: bytes | None) -> None:
        """Put a row, or delete it if `value` is None."""
        if value is not None:
            if key not in self.rows:
                insort(self._keys, key)
            self.rows[key] = Row(key, stamp, value)
        elif self.rows.pop(key, None) is not None:
            del self._keys[bisect_left(self._keys, key)]


class LoopClock:
    """The seconds since 1970, which follow the running event loop if that has virtual time."""

    def __init__(self) -> None:
        # For each loop with virtual time, the seconds since 1970 at which its clock was zero.
        self._origins: weakref.WeakKeyDictionary[object, float] = weakref.WeakKeyDictionary()
        # The latest virtual time, from which the next loop with virtual time continues.
        self._latest = 0.0

    def __call__(self) -> float:
        loop = asyncio.get_running_loop()
        kind = type(loop)
        # These loops run on real time.
        if kind.time is asyncio.BaseEventLoop.time or kind.__module__.startswith("uvloop"):
            return time.time()
        if loop not in self._origins:
            self._origins[loop] = max(time.time(), self._latest) - loop.time()
        # In a simulation, `loop.time()` is the skewed clock of one node, and `now_ns` the true
        # time.
        elapsed_s = loop.now_ns / 1e9 if hasattr(loop, "now_ns") else loop.time()
        self._latest = self._origins[loop] + elapsed_s
        return self._latest


class MemoryStore:
    """The store of `DurableEngine(":memory:")`. `clock` returns the seconds since 1970."""

    name = ":memory:"

    def __init__(self, clock: Callable[[], float]) -> None:
        self.table = Table()
        self._clock = clock
        self._lock = threading.Lock()

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        """See `Store.read`."""
        with self._lock:
            return self.table.read(self._clock(), ranges, counted)

    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        """See `Store.commit`."""
        with self._lock:
            return self.table.commit(writes)

    def close(self) -> None:
        """Do nothing: the rows stay as long as this object."""
