"""Results and offsets of one input partition, committed together.

Each partition has a producer of its own, with a transactional id that belongs to the partition. Its
start fences the last owner, who may not know that it has lost the partition. Only then the
committed offset is read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.integrations.kafka.clients import made
from holon_actors.integrations.kafka.lifecycle import start_client, stop_client

__all__ = ["PartitionTransactions", "Sent"]

LIMIT_S = 30.0  # an idempotent producer never gives up by itself


@dataclass(frozen=True, slots=True)
class Sent:
    """A record to write."""

    topic: str
    value: bytes | None
    key: bytes | None
    headers: Any


class PartitionTransactions:
    """Keeps what finished records have to write until their offset can be committed."""

    def __init__(self, partition: Any, group: str, settings: Mapping[str, Any]) -> None:
        self._partition = partition
        self._group = group
        self._settings = settings
        self._written: dict[int, Sent | None] = {}
        self._producer: Any = None
        self._is_in_doubt = False  # a commit has begun, and nobody has seen it succeed

    async def start(self) -> None:
        """Fence the last owner."""
        from aiokafka import AIOKafkaProducer  # noqa: PLC0415  # an extra

        name = f"{self._group}.{self._partition.topic}.{self._partition.partition}"
        self._producer = made(AIOKafkaProducer, self._settings, transactional_id=name)
        async with asyncio.timeout(LIMIT_S):
            await start_client(self._producer)

    def write(self, offset: int, sent: Sent | None) -> None:
        """Keep what a finished record has to write."""
        self._written[offset] = sent

    async def commit(self, offset: int, metadata: str) -> None:
        """Write what the records below an offset have left, and the offset, or nothing at all.
        After an error the partition has to begin anew, as its outcome may be unknown: further
        commits are refused.
        """
        from aiokafka.errors import IllegalStateError  # noqa: PLC0415  # an extra
        from aiokafka.structs import OffsetAndMetadata  # noqa: PLC0415  # an extra

        if self._is_in_doubt:
            raise IllegalStateError("the last transaction may have been committed")
        self._is_in_doubt = True
        due = sorted(each for each in self._written if each < offset)
        async with asyncio.timeout(LIMIT_S), self._producer.transaction():
            # The offsets first: aiokafka may mix up the two otherwise.
            known = {self._partition: OffsetAndMetadata(offset, metadata)}
            await self._producer.send_offsets_to_transaction(known, self._group)
            sending = [
                await self._producer.send(
                    sent.topic, sent.value, key=sent.key, headers=sent.headers
                )
                for each in due
                if (sent := self._written[each]) is not None
            ]
            # aiokafka would commit without the records that the broker has refused.
            await asyncio.gather(*sending)
        self._is_in_doubt = False
        for each in due:
            del self._written[each]

    async def stop(self) -> None:
        """Close the connection."""
        if self._producer is not None:
            await stop_client(self._producer)
