"""Commits the results and the offset of one input partition in one Kafka transaction.

Each partition has a producer of its own, with a transactional id that belongs to the partition.
Starting that producer *fences* the last owner: the broker rejects its commits from then on, even if
it does not know that it has lost the partition. The committed offset is read only after that.

The *owner* of a partition is the member of the consumer group that reads it. A commit *covers* the
input records before its offset, and the later ones that its metadata lists as `Finished`.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from holon_actors.integrations.kafka.clients import new_client, start_client, stop_client
from holon_actors.integrations.kafka.progress import select_covered
from holon_actors.integrations.kafka.rejections import record_fault
from holon_actors.integrations.kafka.silence import silence_limit

LIMIT_S = 30.0  # how long a transaction may make no progress; an idempotent producer has no limit
ABORT_S = 1.0  # the time limit of an abort


@dataclass(slots=True)  # A frozen dataclass would take longer to create.
class Sent:
    """A record to write."""

    topic: str
    value: bytes | None
    key: bytes | None
    headers: Any


async def send(producer: Any, sent: Sent) -> asyncio.Future[Any]:
    """Hand a record to a producer. The future has the broker's response, or the producer's
    error.
    """
    future: asyncio.Future[Any]
    try:
        future = await producer.send(sent.topic, sent.value, key=sent.key, headers=sent.headers)
    except Exception as error:  # noqa: BLE001  # aiokafka raises errors of many kinds
        future = asyncio.get_running_loop().create_future()
        future.set_exception(error)
    return future


class PartitionTransactions:
    """Buffers the records to write for a partition until their offsets can be committed.

    `on_progress` is called every few seconds while a long transaction makes progress.
    """

    def __init__(
        self,
        partition: Any,
        group: str,
        settings: Mapping[str, Any],
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_progress = on_progress
        self._partition = partition
        self._group = group
        self._settings = settings
        self._buffered: dict[int, tuple[Sent, ...]] = {}  # by the offset of the input record
        self._producer: Any = None
        self._is_in_doubt = False  # a commit has started, and its outcome is unknown
        self._is_trying = False  # `fault_of` has opened a transaction to be aborted
        self.suspects: list[int] = []  # offsets whose records were in a rejected batch
        self.sends_alone = False  # whether each record is sent in a batch of its own

    async def start(self) -> None:
        """Fence the last owner."""
        from aiokafka import AIOKafkaProducer  # noqa: PLC0415  # an extra

        name = f"{self._group}.{self._partition.topic}.{self._partition.partition}"
        self._producer = new_client(AIOKafkaProducer, self._settings, transactional_id=name)
        async with asyncio.timeout(LIMIT_S):
            await start_client(self._producer)

    async def restart(self) -> None:
        """Abort or complete the open transaction with a new producer. The buffer is kept."""
        await self.stop()
        await self.start()
        self._is_in_doubt = self._is_trying = False

    async def fault_of(self, sent: Sent) -> str | None:
        """Send a record on trial, and return why its topic rejects it, or None.

        The caller has to `restart` afterwards, which aborts the transaction and so takes the record
        back.
        """
        async with asyncio.timeout(LIMIT_S):
            if not self._is_trying:
                self._is_trying = True
                await self._producer.begin_transaction()
            future = await send(self._producer, sent)
            await asyncio.wait([future])
        error = future.exception()
        if error is None:
            return None
        fault = record_fault(error)
        if fault is None:
            raise error
        await self.restart()
        return fault

    def write(self, offset: int, *records: Sent) -> None:
        """Buffer the records to write for the input record at `offset`."""
        self._buffered[offset] = records

    async def commit(self, offset: int, metadata: str) -> None:
        """Commit an offset together with the buffered records that it covers, or nothing at all.

        After an error the outcome may be unknown, so further commits are rejected until `restart`.
        """
        from aiokafka.errors import IllegalStateError  # noqa: PLC0415  # an extra
        from aiokafka.structs import OffsetAndMetadata  # noqa: PLC0415  # an extra

        if self._is_in_doubt:
            raise IllegalStateError("the last transaction may have been committed")
        self._is_in_doubt = True
        due = select_covered(offset, metadata, self._buffered)
        # After an error, aiokafka's `transaction()` would wait for the abort without a time limit.
        async with silence_limit(LIMIT_S, self._on_progress) as note_progress:
            await self._producer.begin_transaction()
            try:
                # Send the offset before the records, or aiokafka may mix up the two.
                offsets = {self._partition: OffsetAndMetadata(offset, metadata)}
                await self._producer.send_offsets_to_transaction(offsets, self._group)
                await self._send_all(due, note_progress)
            except BaseException:
                await self._try_abort()
                raise
            await self._producer.commit_transaction()
        self._is_in_doubt = False
        for covered_offset in due:
            del self._buffered[covered_offset]

    async def _try_abort(self) -> None:
        """Abort the open transaction, which holds up the readers of its topics."""
        with suppress(Exception):  # Otherwise the start of the next producer aborts it.
            async with asyncio.timeout(ABORT_S):
                await self._producer.abort_transaction()

    async def _send_all(self, due: list[int], note_progress: Callable[[], None]) -> None:
        """Send the buffered records. Raise if one is rejected: aiokafka would commit without it."""
        sending: list[tuple[int, asyncio.Future[Any]]] = []
        records = [(offset, sent) for offset in due for sent in self._buffered[offset]]
        for offset, sent in records:
            future = await send(self._producer, sent)
            sending.append((offset, future))
            if self.sends_alone:
                await asyncio.wait([future])
            note_progress()
            if future.done() and future.exception() is not None:
                break
        for _, future in sending:
            if not future.done():
                await asyncio.wait([future])
                note_progress()
        errors: dict[int, BaseException] = {}
        for offset, future in sending:
            error = future.exception()
            if error:
                errors.setdefault(offset, error)
        self.suspects = [offset for offset, error in errors.items() if record_fault(error)]
        if errors:
            raise next(iter(errors.values()))

    def forget(self, offset: int, metadata: str, *, among: Iterable[int]) -> list[int]:
        """After a commit, return the offsets in `among` that it covers, and drop their records."""
        covered = select_covered(offset, metadata, among)
        for covered_offset in covered:
            self._buffered.pop(covered_offset, None)
        return covered

    async def stop(self) -> None:
        """Close the connection."""
        producer, self._producer = self._producer, None
        if producer is not None:
            await stop_client(producer)
