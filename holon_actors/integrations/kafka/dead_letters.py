"""Lists, replays and drops the dead letters of a Kafka consumer group.

A *dead letter* is a record that the group has given up on, and has copied to the dead-letter topic.
To *replay* it is to deliver it to the group again. Several groups may share one dead-letter topic.
The id of a dead letter is `PARTITION:OFFSET`.

A replay cannot go to the source topic, where every other group would process it again. It goes to
the group's own *retry topic*, with a *mark*: a header that refers to the dead letter. The mark is
also the only record that the dead letter was replayed.
"""

import heapq
import logging
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any, Self

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.integrations.consuming.letters import DeadLetter, LetterNotFound, NotTheOldest
from holon_actors.integrations.kafka.clients import (
    Clients,
    checked_settings,
    new_client,
    start_client,
    stop_client,
)
from holon_actors.integrations.kafka.letters import (
    LETTER_HEADERS,
    REPLAY_FOR,
    SECRETS,
    TIMESTAMP,
    is_for_other_group,
    original_key,
    retry_topic,
    texts_of,
)
from holon_actors.integrations.kafka.rejections import permissions_named, record_fault
from holon_actors.integrations.kafka.topics import Topics, no_topic

POLL_MS = 200
_MARK = "holon-letter"  # the header of a replay that names its dead letter

_logger = logging.getLogger("holon_actors")


class KafkaDeadLetters:
    """Reads, replays and drops the records that `group` has moved from `topic` to the dead-letter
    topic `dlq`. Replayed dead letters are looked up in the retry topic.

    A dead letter has the original bytes of the record, and the headers `holon-error`,
    `holon-stack`, `holon-attempts`, `holon-topic`, `holon-partition`, `holon-offset`,
    `holon-timestamp` and `holon-group`. The retry topic has no retention limit, because its records
    also show which dead letters have been replayed.

    The runner truncates the stack trace and the error so that a dead letter fits its size limit. It
    gives a new retry topic the `max.message.bytes` of `dlq`, if it may read that setting. If a dead
    letter is still too large, `replay` names it in an error, and replays the others.

    If the group loses its offsets, the records of the retry topic run again. For that reason,
    `drop` also deletes the oldest replays that are processed and dropped.
    """

    def __init__(
        self,
        *,
        bootstrap: str,
        topic: str,
        group: str,
        dlq: str,
        client: Mapping[str, Any] | None = None,
    ) -> None:
        try:
            import aiokafka  # noqa: F401, PLC0415  # an extra
        except ImportError:
            raise MissingExtra("kafka", "KafkaDeadLetters") from None
        self._settings = checked_settings(bootstrap, client or {}, group)
        self._topic = topic
        self._group = group
        self._letters = dlq
        self._retries = retry_topic(topic, group)
        self._clients = Clients(group, self._settings)

    async def __aenter__(self) -> Self:
        try:
            await self._clients.start()
            if self._letters not in await self._clients.admin.list_topics():
                raise ConfigError(f"Kafka has {no_topic(self._letters)}")
        except BaseException:
            await self._clients.stop()
            raise
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._clients.stop()

    async def read(self, limit: int | None = None) -> Sequence[DeadLetter]:
        """Return the dead letters, oldest first."""
        replayed = {
            dict(record.headers).get(_MARK) async for record in self._records(self._retries)
        }
        by_partition: dict[int, list[DeadLetter]] = {}
        async for record in self._records(self._letters):
            if self._is_own(record):
                is_replayed = not replayed.isdisjoint(self._marks(record))
                letter = _dead_letter(record, is_replayed=is_replayed)
                by_partition.setdefault(record.partition, []).append(letter)
        # Merge and do not sort: `drop` needs the order of each partition, and the clocks of its
        # writers may disagree.
        return list(heapq.merge(*by_partition.values(), key=lambda letter: letter.time))[:limit]

    def _is_own(self, record: Any) -> bool:
        """Return whether a record is a dead letter of this group and this topic."""
        headers = dict(record.headers)
        sources = (self._topic.encode(), self._retries.encode())
        is_group = headers.get("holon-group") == self._group.encode()
        return is_group and headers.get("holon-topic") in sources

    def _mark(self, record: Any) -> bytes:
        """Return the mark that refers to a dead letter: `TOPIC/PARTITION:OFFSET@TIME`.

        It includes the time, because a topic that is deleted and created again repeats its offsets.
        """
        return f"{self._letters}/{record.partition}:{record.offset}@{record.timestamp}".encode()

    def _marks(self, record: Any) -> tuple[bytes, bytes]:
        """Return both marks that a replay of this dead letter may have."""
        mark = self._mark(record)
        without_time, _, _ = mark.rpartition(b"@")  # as earlier versions wrote it
        return mark, without_time

    async def _records(self, topic: str) -> AsyncIterator[Any]:
        """Yield the records that a topic has at this moment, or none if it does not exist."""
        from aiokafka import AIOKafkaConsumer, TopicPartition  # noqa: PLC0415  # an extra

        if topic not in await self._clients.admin.list_topics():
            return
        (described,) = await self._clients.admin.describe_topics([topic])
        partitions = [
            TopicPartition(topic, metadata["partition"]) for metadata in described["partitions"]
        ]
        consumer = new_client(
            AIOKafkaConsumer,
            self._settings,
            isolation_level="read_committed",
            auto_offset_reset="earliest",
        )
        try:
            with permissions_named("Read", ConfigError):
                await start_client(consumer)
                consumer.assign(partitions)
                ends = await consumer.end_offsets(partitions)
                while any([await consumer.position(name) < ends[name] for name in partitions]):
                    for records in (await consumer.getmany(timeout_ms=POLL_MS)).values():
                        for record in records:
                            yield record
        finally:
            await stop_client(consumer)

    async def replay(self, letters: Sequence[DeadLetter]) -> None:
        """Redeliver dead letters to the group that failed on them, and to no other group.

        If the retry topic rejects some, as for their size, the others are still replayed. This then
        raises a `ConfigError` that names the rejected ones.
        """
        admin = self._clients.admin
        # A producer would wait for a missing topic.
        if self._retries not in await admin.list_topics():
            topics = Topics(self._topic, self._group, None, self._letters)
            await topics.prepare(admin, self._settings["bootstrap_servers"])
        remaining_ids = {letter.id for letter in letters}
        rejections = []
        async for record in self._records(self._letters):
            letter_id = f"{record.partition}:{record.offset}"
            if letter_id not in remaining_ids:
                continue
            remaining_ids.remove(letter_id)
            try:
                await self._replay_record(record)
            except Exception as error:
                fault = record_fault(error)
                if fault is None:
                    raise
                rejections.append(f"{letter_id} ({fault})")
        if rejections:
            raise ConfigError(
                f"the topic {self._retries!r} has rejected these dead letters, and all others were"
                f" replayed: {', '.join(rejections)}"
            )
        if remaining_ids:
            raise LetterNotFound(f"the dead letter {min(remaining_ids)!r} has already been dropped")

    async def _replay_record(self, letter: Any) -> None:
        left_out = LETTER_HEADERS - {TIMESTAMP}
        headers = [(name, value) for name, value in letter.headers if name not in left_out]
        headers += [(_MARK, self._mark(letter)), (REPLAY_FOR, self._group.encode())]
        with permissions_named("Write", ConfigError, self._retries):
            producer = await self._clients.started_producer()
            await producer.send_and_wait(
                self._retries, letter.value, key=original_key(letter), headers=headers
            )

    async def drop(self, letters: Sequence[DeadLetter]) -> None:
        """Delete dead letters. Raises `NotTheOldest`, and deletes nothing, if older dead letters in
        the same partitions would have to be deleted too. Their replays go with them, if the group
        has processed those.
        """
        from aiokafka import TopicPartition  # noqa: PLC0415  # an extra
        from aiokafka.admin import RecordsToDelete  # noqa: PLC0415  # an extra

        last_offsets: dict[int, int] = {}
        for letter in letters:
            partition, offset = map(int, letter.id.split(":"))
            last_offsets[partition] = max(offset, last_offsets.get(partition, offset))
        ids = {letter.id for letter in letters}
        async for record in self._records(self._letters):
            letter_id = f"{record.partition}:{record.offset}"
            if record.offset < last_offsets.get(record.partition, -1) and letter_id not in ids:
                group = texts_of(record.headers).get("holon-group", "another group")
                raise NotTheOldest(
                    f"Kafka deletes the oldest records first, and dead letter {letter_id} of"
                    f" {group} is older"
                )
        cuts = {
            TopicPartition(self._letters, partition): RecordsToDelete(offset + 1)
            for partition, offset in last_offsets.items()
        }
        if cuts:
            with permissions_named("Delete", ConfigError, self._letters):
                await self._clients.admin.delete_records(cuts)
        try:
            await self._drop_replays()
        except Exception as error:  # noqa: BLE001
            # The drop has succeeded, and this is only cleanup.
            _logger.warning("processed replays stay in the topic %s: %r", self._retries, error)

    async def _drop_replays(self) -> None:
        """Delete the oldest replays that are processed, and whose dead letters are gone. They would
        run again if the group lost its offsets.
        """
        from aiokafka import TopicPartition  # noqa: PLC0415  # an extra
        from aiokafka.admin import RecordsToDelete  # noqa: PLC0415  # an extra

        # The mark of each replay, by its partition and offset in the retry topic.
        marks: dict[Any, dict[int, bytes | None]] = {}
        kept_marks: set[bytes | None] = set()
        async for record in self._records(self._retries):
            partition = TopicPartition(self._retries, record.partition)
            if is_for_other_group(record, self._group):  # That group may not have read it yet.
                kept_marks.add(dict(record.headers).get(_MARK))
            marks.setdefault(partition, {})[record.offset] = dict(record.headers).get(_MARK)
        if not marks:
            return
        async for letter in self._records(self._letters):
            kept_marks.update(self._marks(letter))
        for partition, committed in (await self._clients.committed(list(marks))).items():
            needed = [offset for offset, mark in marks[partition].items() if mark in kept_marks]
            end = min([committed.offset, *needed])
            if end > min(marks[partition]):
                await self._clients.admin.delete_records({partition: RecordsToDelete(end)})


def _dead_letter(record: Any, *, is_replayed: bool) -> DeadLetter:
    texts = texts_of(record.headers)
    return DeadLetter(
        id=f"{record.partition}:{record.offset}",
        time=record.timestamp / 1000,
        source=texts.get("holon-topic", ""),
        place=f"{texts.get('holon-partition')}:{texts.get('holon-offset')}",
        group=texts.get("holon-group", ""),
        error=texts.get("holon-error", ""),
        attempts=int(texts.get("holon-attempts", "0")),
        content=record.value or b"",
        key=original_key(record),
        headers={name: text for name, text in texts.items() if name not in LETTER_HEADERS},
        replayed=is_replayed,
        stack=texts.get("holon-stack", ""),
        secrets=texts.get(SECRETS, ""),
    )
