"""Idempotency keys: calls with the same key run once.

The store keeps a *record* for each key: the public class `Record`, which is the key's current
state, not an item of a log. The server that runs the call holds the record, and renews the hold. If
the server dies, the hold expires and the outcome of the call is unknown. Only flows that may run
twice are then run again.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal, Protocol

from holon_actors.util.wire_names import wire_named

_LARGE_BYTES = 10_000  # a response of this size or more counts as large


@wire_named("holon_actors.serving.idempotency.Record")
@dataclass(frozen=True, slots=True)
class Record:
    """What an `IdempotencyStore` knows about one key: the call, its state and its response.

    `fingerprint` is a digest of the flow and its input. `answer` is the encoded response to the
    first call. The state "lost" means that the server that ran the call has died.
    """

    fingerprint: str
    state: Literal["running", "done", "lost"]
    answer: bytes = b""


class IdempotencyStore(Protocol):
    """The interface of a store that remembers responses by idempotency key, so that a repeated call
    does not run again. Every method is atomic, and its effect is visible to all servers that share
    the store. Times are in seconds.

    With any store, servers follow these rules:

    - A key identifies the request as the client sent it. A retry at `/pay` gets the first response
      even after a deploy has raised the flow's version. `/pay@1` and `/pay@2` are different
      requests.
    - For gRPC, jobs and stored actors, a field that is set to its default counts as left out.
    - A GET whose key belongs to another request runs without the key, because clients keep their
      headers when they follow a redirect.
    - Quotes around a key are not part of it. For a job or an `--idempotency-store`, a quote at only
      one end is removed too, with a warning.
    - A call releases its key if it ends before any function or predicate has run. It may have
      waited in the queue, for a `max_concurrency`, for a rate, or for a batch to fill. The
      exception is a wait inside a flow that `memoize`, `debounce` or `batch` wraps.
    - A server waits at most 30 seconds for the store. After the drain timeout of a shutdown, it
      waits one second.
    """

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """Claim a key for `hold` seconds and return None, or return the key's existing record. With
        `again`, the key of a lost call is taken over.
        """
        ...

    async def renew(self, key: str, hold: float) -> None:
        """Hold a key that this server has claimed for `hold` more seconds."""
        ...

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """Store the response for `keep` seconds."""
        ...

    async def forget(self, key: str) -> None:
        """Release a key whose call has not run."""
        ...


class MemoryStore:
    """An idempotency store in the memory of one process. Its records are lost when the process
    exits.

    It holds at most `max_size` records and evicts the oldest first. Above `max_bytes` it drops
    responses, large ones first, and keeps their records: such a call is not run again, and its
    outcome is unknown.
    """

    def __init__(
        self, clock: Callable[[], float], *, max_size: int = 100_000, max_bytes: int = 100_000_000
    ) -> None:
        self._clock = clock
        self._max_size = max_size
        self._max_bytes = max_bytes
        self._bytes = 0  # Invariant: the total length of the responses in `_records`
        # Each key's record, and the time at which its hold or its retention ends.
        self._records: OrderedDict[str, tuple[Record, float]] = OrderedDict()
        # The keys that have a response, oldest first: those with large ones, then with small ones.
        self._answered: tuple[OrderedDict[str, None], ...] = OrderedDict(), OrderedDict()

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """See `IdempotencyStore`."""
        now = self._clock()
        entry = self._records.get(key)
        if entry is not None:
            record, ends_at = entry
            is_expired = record.state != "running" and now >= ends_at
            if record.state == "running" and now >= ends_at:
                record = replace(record, state="lost")
            taken_over = record.state == "lost" and again and record.fingerprint == fingerprint
            if not is_expired and not taken_over:
                return record
        self._store(key, Record(fingerprint, "running"), now + hold)
        return None

    async def renew(self, key: str, hold: float) -> None:
        """See `IdempotencyStore`."""
        if key in self._records:
            record, _ = self._records[key]
            self._records[key] = (record, self._clock() + hold)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """See `IdempotencyStore`."""
        if key in self._records:
            record, _ = self._records[key]
            record = replace(record, state="done", answer=answer)
            self._store(key, record, self._clock() + keep)

    async def forget(self, key: str) -> None:
        """See `IdempotencyStore`."""
        self._drop(key)

    def _has(self, key: str) -> bool:
        """Return whether a key has a record, without claiming it."""
        if key not in self._records:
            return False
        record, ends_at = self._records[key]
        return record.state == "running" or self._clock() < ends_at

    def _store(self, key: str, record: Record, ends_at: float) -> None:
        self._drop(key)
        self._records[key] = (record, ends_at)
        self._bytes += len(record.answer)
        while len(self._records) > self._max_size:
            oldest = self._oldest()
            if oldest == key:
                break
            self._drop(oldest)
        # The new response is not listed yet, so it is kept at least until the next one is stored.
        large, small = self._answered
        while self._bytes > self._max_bytes and (large or small):
            self._drop_answer(next(iter(large or small)))
        if record.answer:
            self._answered[len(record.answer) < _LARGE_BYTES][key] = None

    def _drop(self, key: str) -> None:
        if key in self._records:
            self._drop_answer(key)
            del self._records[key]

    def _drop_answer(self, key: str) -> None:
        record, ends_at = self._records[key]
        if record.answer:
            self._bytes -= len(record.answer)
            self._answered[len(record.answer) < _LARGE_BYTES].pop(key, None)
            self._records[key] = Record(record.fingerprint, "lost"), ends_at

    def _oldest(self) -> str:
        """Return the next key to drop. A running call keeps its record, unless all are running."""
        now = self._clock()
        over = (
            key
            for key, (record, ends_at) in self._records.items()
            if record.state != "running" or now >= ends_at
        )
        return next(over, next(iter(self._records)))
