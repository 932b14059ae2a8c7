"""Moves records from aiokafka into the buffers of a member's partitions, within its limits.

aiokafka *fetches* in the background for each partition that is not paused, and a *poll* takes what
it has fetched. A partition is paused while it is *full*, by the number of its records, or while it
is over its share of the `budget` of bytes.
"""

import asyncio
from collections.abc import Mapping
from typing import Any

from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.kafka import budget
from holon_actors.integrations.kafka.partition import Partition

READ_MAX = 500  # records per poll, by default
AHEAD = 1_000  # A partition is full when this many of its records wait to start.
# A partition is also full when it has started this many records from its first unfinished one on.
OPEN_MAX = 10_000
BACKLOG_MIN = 100  # A partition has a backlog if more records than this are unread.


class Poller:
    """Polls for the open `partitions` of a member, which keeps that mapping up to date."""

    def __init__(
        self,
        consumer: Any,
        session: Session,
        partitions: Mapping[Any, Partition],
        *,
        buffer_size: int,
        read_max: int | None,
    ) -> None:
        self._consumer = consumer
        self._session = session
        self._partitions = partitions
        self._buffer_size = buffer_size
        self._read_max = read_max or READ_MAX
        self._record_size = 0  # the average of the records that were taken last
        # The partitions with a backlog. This is kept up to date only while bytes are short.
        self._with_backlog: set[Any] = set()
        self._has_more = False  # whether the last poll may have left fetched records in aiokafka

    async def wait_for_capacity(self, seconds: float) -> None:
        """Wait if a partition has enough, because a poll would only wait for the other ones."""
        if self._has_more:
            await asyncio.sleep(0)  # A poll that finds records gives other tasks no time.
        elif self._full() or self._over_budget(self._held_bytes()):
            await self._session.wait_for_change(seconds)

    async def poll(self, unready: set[Any], wait_ms: int) -> None:
        """Buffer new records, except for the `unready` partitions. Raises aiokafka's errors."""
        held = self._held_bytes()
        if budget.over_backlog_share(held, self._buffer_size):
            self._with_backlog = await self._find_backlogs()
            held = self._held_bytes()  # A partition may have gone meanwhile.
        with_enough = self._full() | self._over_budget(held)
        self._pause(with_enough | unready)
        if with_enough or self._has_more:
            wait_ms = 0
        self._has_more = True  # After an error of one partition, the others may have records.
        bytes_max = budget.poll_bytes(held, self._buffer_size)
        self._has_more = await self._take_records(with_enough, bytes_max, wait_ms)
        if self._has_more:
            # Until the next poll, aiokafka would fetch for further partitions without any limit.
            self._pause(self._consumer.assignment())

    async def _take_records(self, left_out: set[Any], bytes_left: int, wait_ms: int) -> bool:
        """Take records from aiokafka. Return True if a limit was reached before the last one."""
        from aiokafka import TopicPartition  # noqa: PLC0415  # an extra

        # aiokafka discards what it has fetched for a paused partition, unless the poll names only
        # others. No name would stand for all, so there is one of a partition that does not exist.
        names = []
        if left_out:
            names = [*self._partitions.keys() - left_out, TopicPartition("", -1)]
        records_left = self._read_max
        while records_left > 0 and bytes_left > 0:
            chunk_size = min(records_left, budget.chunk_records(bytes_left, self._record_size))
            fetched = await self._consumer.getmany(
                *names, timeout_ms=wait_ms, max_records=chunk_size
            )
            for name, records in fetched.items():
                if name in self._partitions:  # Otherwise it has just gone to another member.
                    size = self._partitions[name].add(records)
                    bytes_left -= size
                    self._record_size = size // len(records)
            if sum(map(len, fetched.values())) < chunk_size:
                return False
            records_left -= chunk_size
            wait_ms = 0
        return True

    async def _find_backlogs(self) -> set[Any]:
        """Return the partitions that were far from their end at their last fetch."""
        consumer = self._consumer
        names = set()
        for name in self._partitions.keys() & consumer.assignment():
            # Once a fetch has reported the end, the position is known and needs no request.
            end = consumer.highwater(name)
            if end is not None and end - await consumer.position(name) > BACKLOG_MIN:
                names.add(name)
        return names

    def _held_bytes(self) -> dict[Any, int]:
        """Return the bytes of each partition's records that are in memory, and not running."""
        held = {name: state.size for name, state in self._partitions.items()}
        if sum(held.values()) >= self._buffer_size // 4:  # Below that, an upper bound will do.
            for message in self._session.running:
                if message.source in held:
                    held[message.source] -= message.size
        return held

    def _over_budget(self, held: Mapping[Any, int]) -> set[Any]:
        """Return the partitions that have used up their bytes, and need none for a free slot."""
        names = budget.over_share(held, self._buffer_size)
        names |= budget.over_backlog_share(held, self._buffer_size) & self._with_backlog
        session = self._session
        intake = session.intake
        # A result that waits to be written counts as taking its slot, or those would pile up.
        if not names or session.waits_for_writes or intake.free_slots <= len(session.outbox):
            return names
        uncommitted = sum(held[name] for name in names if self._partitions[name].uncommitted)

        def has_enough(state: Partition) -> bool:
            if state.uncommitted and uncommitted >= self._buffer_size:
                return True
            return bool(state.buffer or state.due or intake.count(state.name))

        return {name for name in names if has_enough(self._partitions[name])}

    def _full(self) -> set[Any]:
        """Return the partitions that have enough to do."""
        session = self._session
        if not session.has_capacity:
            return set(self._partitions)
        return {
            partition
            for partition, state in self._partitions.items()
            if len(state.buffer) + session.intake.count(partition) >= AHEAD
            or len(state.progress) >= OPEN_MAX
            or state.is_blocked
        }

    def _pause(self, names: set[Any]) -> None:
        """Fetch nothing for these partitions, and resume all others."""
        consumer = self._consumer
        paused = consumer.paused()
        if names - paused:
            consumer.pause(*(names - paused) & consumer.assignment())
        if paused - names:
            consumer.resume(*paused - names)
