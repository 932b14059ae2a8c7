"""The starts that a `global_rate` allows, which all engines of a store share."""

from __future__ import annotations

import math
import sys
from dataclasses import dataclass

from holon_actors.durable.claiming.shared_limit import Grant, SharedLimit, Spawn, bucket_key
from holon_actors.durable.claiming.sharing import Bucket, Demand, is_first, share_of
from holon_actors.durable.connection import POLL_S, Cancellable, StoreConnection
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import keys, unpack
from holon_actors.storage.store import Row, Write

__all__ = ["GlobalRate"]

_BATCH_S = 0.02  # at a high rate, one write takes the starts of this time
_FRESH_S = 0.5  # in which a start has to be used, or delayed ones would add up to a larger burst
_RENEWAL = sys.maxsize  # the priority of a step whose start was not used in time


@dataclass(slots=True)
class _Batch:
    """The starts that one write has taken."""

    write: Write
    bucket: Bucket  # as it was written
    fresh_until: float  # by the local clock
    is_changed: bool = False


class GlobalRate(SharedLimit):
    """The rate of one step name. An engine takes starts only for steps that already wait."""

    def __init__(
        self, connection: StoreConnection, engine: str, limit: Limit, spawn: Spawn
    ) -> None:
        super().__init__(connection, engine, limit, spawn)
        assert limit.rate is not None
        self._rate = rate = limit.rate
        self._key = bucket_key(limit.key[1])
        self._fresh_s = max(_FRESH_S, rate.distance_s / 10)
        self._unused = 0  # starts whose steps still wait, as for a slot of the engine
        self._unused_max = max(rate.starts, math.ceil(1 / rate.distance_s))

    async def _take(self) -> float:
        connection = self._connection
        rate = self._rate
        fresh_until = connection.local_time() + self._fresh_s
        ranges = [keys.only(self._key), keys.only(self._demands_key)]
        snapshot = await connection.read(ranges, retry_config_errors=True)
        now = snapshot.now
        read_at = connection.local_time()
        row, stored = (rows[0] if rows else None for rows in snapshot.rows)
        bucket = _bucket_in(row).drained(rate, now)
        others = self._other_demands(stored, now)
        demands = [*self._own_demands(now), *others]
        # One that is not first does not write at all, or a distant engine would never succeed.
        if is_first(self._engine, demands):
            starts = min(share_of(self._engine, bucket.free(rate), demands, {}), self._room)
            bucket = bucket._replace(used=bucket.used + starts)
            if starts and await self._commit(write := self._write(self._key, row, *bucket)):
                batch = _Batch(write, bucket, fresh_until)
                self._unused += starts
                for _ in range(starts):
                    self._hand_over(_Start(self, batch))
            elif starts:
                bucket = bucket._replace(used=bucket.used - starts)
        await self._publish(stored, now, self._own_demands(now))
        if not self._room:
            return POLL_S
        wait_s = bucket.wait_s(rate) - (connection.local_time() - read_at)
        jitter_s = connection.rng.uniform(0, _BATCH_S) if others else 0.0
        return max(wait_s + 1e-4, min(_BATCH_S, rate.seconds / 4)) + jitter_s

    def _plan_next_try(self, delay_s: float) -> Cancellable:
        return self._connection.poll_until(delay_s, self._has_changed.set)

    @property
    def _room(self) -> int:
        """How many starts the engine may take. One that is full leaves them to the others."""
        return max(self._unused_max - self._unused, self._counts[_RENEWAL])

    def _own_demands(self, now: float) -> list[Demand]:
        return super()._own_demands(now) if self._room else []

    def _note_gone(self) -> None:
        if not self._room:
            self._has_changed.set()
        self._unused -= 1

    def _give_back(self, batch: _Batch) -> None:
        """Undo the taking of a start, unless others have been taken since. That matters at a low
        rate, so one for each batch is enough.
        """
        if not batch.is_changed:
            batch.is_changed = True
            bucket = batch.bucket._replace(used=batch.bucket.used - 1)
            self._commit(self._write(self._key, batch.write, *bucket))


class _Start(Grant):
    def __init__(self, rate: GlobalRate, batch: _Batch) -> None:
        self._rate = rate
        self._batch: _Batch | None = batch  # None once it is used

    def __call__(self) -> None:
        if (batch := self._pop()) is not None:
            self._rate._give_back(batch)

    async def confirm(self) -> bool:
        assert self._batch is not None
        if self._rate._connection.local_time() <= self._batch.fresh_until:
            self._pop()
            return True
        self()
        renewed = await self._rate.acquire(_RENEWAL)
        assert isinstance(renewed, _Start)
        renewed._pop()
        return True

    def _pop(self) -> _Batch | None:
        batch, self._batch = self._batch, None
        if batch is not None:
            self._rate._note_gone()
        return batch


def _bucket_in(row: Row | None) -> Bucket:
    return Bucket(0.0, 0.0) if row is None else Bucket(*unpack(row.value)[:2])
