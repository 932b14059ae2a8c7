"""Chooses the writes of each commit, so that no single write holds up the others.

- Writes that share a key are committed in their order. Others may pass each other.
- Small writes pass the large ones that do not fit into a batch.
- A failure halves the size of batches, and each success lets it grow again.
- A write that has failed alone goes to the end of the queue, and stays alone.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from holon_actors.storage.store import Write

__all__ = ["BATCH_WRITES", "QueuedWrite", "WriteQueue"]

BATCH_WRITES = 1_000
_BATCH_BYTES = 4 << 20  # beyond which a batch takes only small writes
_SMALL_BYTES = 16 << 10
_PASSED_MAX = 1_000  # writes that the search for one batch skips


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
