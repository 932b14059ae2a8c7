"""A broker and the clients of one member, which a test plays. They also run on virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import IllegalStateError, KafkaConnectionError
from aiokafka.structs import OffsetAndMetadata

from holon_actors.integrations.kafka import clients, source, transactions

PART = TopicPartition("in", 0)


@dataclass
class Record:
    topic: str
    partition: int
    offset: int
    value: bytes
    key: bytes | None = None
    headers: tuple[Any, ...] = ()
    timestamp: int = 0


class Kafka:
    """A broker with one partition, and the clients of one member, all in one."""

    committed = clients.Clients.committed
    _group = "group"

    def __init__(self) -> None:
        self.records: list[bytes] = []
        self.keys: list[bytes | None] = [None]  # The records get these in turn.
        self.offset = OffsetAndMetadata(-1, "")
        self.position_now = 0
        self.assigned: set[TopicPartition] = set()
        self.listener: Any = None
        self.sent: list[bytes | None] = []
        self.failures: dict[str, Exception] = {}  # of the next call
        self.gates: dict[str, asyncio.Event] = {}  # that calls wait for
        self.at: set[str] = set()  # the gates that somebody waits at
        self.is_loading = False  # the offsets, for the next call
        self.consumer = self.admin = self.producer = self

    def _make_record(self, offset: int, value: bytes) -> Record:
        return Record("in", 0, offset, value, self.keys[offset % len(self.keys)])

    async def _meet(self, what: str) -> None:
        if what in self.gates:
            self.at.add(what)
            await self.gates[what].wait()
        if what in self.failures:
            raise self.failures.pop(what)

    async def start(self) -> None:
        pass

    async def stop(self) -> None:
        pass

    async def join(self, topics: list[str], listener: Any, _: Any) -> None:
        self.listener = listener
        await self.assign(PART)

    async def assign(self, *partitions: TopicPartition) -> None:
        """Do what aiokafka does in a rebalance. It only logs the errors of listeners."""
        for told in (self.listener.on_partitions_revoked, self.listener.on_partitions_assigned):
            try:
                await told(set(self.assigned))
            except KafkaConnectionError:
                pass
            self.assigned = set(partitions)

    async def started_producer(self) -> Kafka:
        return self

    async def has_topic(self, _: str) -> bool:
        return True

    async def list_topics(self) -> list[str]:
        return ["in", "in.group.retry", "out"]

    async def list_consumer_group_offsets(
        self, _: str, partitions: list[TopicPartition] | None = None
    ) -> Mapping[Any, OffsetAndMetadata]:
        await self._meet("offsets")
        if self.is_loading:  # aiokafka overlooks an error that is about the whole group
            self.is_loading = False
            return {}
        return {PART: self.offset} if partitions or self.offset.offset >= 0 else {}

    def assignment(self) -> set[TopicPartition]:
        return self.assigned

    def paused(self) -> set[TopicPartition]:
        return set()

    def pause(self, *_: TopicPartition) -> None:
        pass

    def seek(self, _: TopicPartition, offset: int) -> None:
        self.position_now = offset

    async def seek_to_beginning(self, _: TopicPartition) -> None:
        self.position_now = 0

    async def getmany(self, **_: Any) -> dict[TopicPartition, list[Record]]:
        await asyncio.sleep(0.001)
        first, self.position_now = self.position_now, len(self.records)
        found = enumerate(self.records[first:], first)
        records = [self._make_record(offset, value) for offset, value in found]
        return {PART: records} if PART in self.assigned and records else {}

    async def end_offsets(self, partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
        await self._meet("ends")
        return dict.fromkeys(partitions, len(self.records))

    async def position(self, partition: TopicPartition) -> int:
        if partition not in self.assigned:
            raise IllegalStateError("not assigned")
        return self.position_now

    async def send(self, _: str, value: bytes | None, **__: Any) -> asyncio.Future[None]:
        self.sent.append(value)
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        written.set_result(None)
        return written

    async def commit(self, offsets: Mapping[Any, tuple[int, str]]) -> None:
        await self._meet("commit")
        self.offset = OffsetAndMetadata(*offsets[PART])


class DistantKafka(Kafka):
    """A `Kafka` behind a link of `bytes_per_s`, with transactions. It replaces the real clients.

    `sent` has only the results that a reader would see. While `is_up` is clear, no write or commit
    gets a response.
    """

    ROUND_TRIP_S = 0.05

    def __init__(self, monkeypatch: pytest.MonkeyPatch, bytes_per_s: float) -> None:
        super().__init__()
        self.bytes_per_s = bytes_per_s
        self.is_up = asyncio.Event()
        self.is_up.set()
        self.transaction_count = 0
        self.abort_count = 0
        self._pending: list[bytes | None] | None = None  # the results of the open transaction
        self._pending_offset = self.offset
        monkeypatch.setattr(source, "Clients", lambda *_: self)
        monkeypatch.setattr(transactions, "new_client", lambda *_, **__: self)

    async def _cross(self, size: int = 0) -> None:
        await asyncio.sleep(size / self.bytes_per_s if size else self.ROUND_TRIP_S)
        await self.is_up.wait()

    async def probe(self, _: str) -> None:
        await self._cross()

    def highwater(self, _: TopicPartition) -> int:
        return len(self.records)

    async def getmany(
        self, *names: TopicPartition, timeout_ms: int = 0, max_records: int = 1
    ) -> dict[TopicPartition, list[Record]]:
        first = self.position_now
        is_polled = PART in self.assigned and (not names or PART in names)
        values = self.records[first : first + max_records] if is_polled else []
        if not values:
            await asyncio.sleep(timeout_ms / 1000)
            return {}
        self.position_now += len(values)
        return {PART: [self._make_record(*pair) for pair in enumerate(values, first)]}

    async def send(self, _: str, value: bytes | None, **__: Any) -> asyncio.Future[None]:
        await self._cross(len(value or b""))
        destination = self.sent if self._pending is None else self._pending
        destination.append(value)
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        written.set_result(None)
        return written

    async def commit(self, offsets: Mapping[Any, tuple[int, str]]) -> None:
        await self._cross()
        await super().commit(offsets)

    async def begin_transaction(self) -> None:
        self._pending = []

    async def send_offsets_to_transaction(self, offsets: Mapping[Any, Any], _: str) -> None:
        await self._cross()
        self._pending_offset = offsets[PART]

    async def commit_transaction(self) -> None:
        await self._cross()
        assert self._pending is not None
        self.sent += self._pending
        self.offset = self._pending_offset
        self.transaction_count += 1

    async def abort_transaction(self) -> None:
        await self._cross()
        self.abort_count += 1
