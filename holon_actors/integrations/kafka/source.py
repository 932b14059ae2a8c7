"""A Kafka topic as the source of a consumer: one member of a group."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from typing import Any

from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.consuming.message import Message, Settled
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.kafka.clients import Clients, away_errors, listener_of, record_max
from holon_actors.integrations.kafka.letters import least_letter_size, letter_headers, letter_value
from holon_actors.integrations.kafka.partition import Partition
from holon_actors.integrations.kafka.progress import PartitionProgress
from holon_actors.integrations.kafka.topics import Topics
from holon_actors.integrations.kafka.transactions import PartitionTransactions, Sent

__all__ = ["KafkaSource"]

POLL_MS = 200
FULL_POLL_S = 0.5  # between polls while some partitions are full, which are paused then
COMMIT_S = 1.0
LAST_COMMIT_S = 5.0  # for a commit that is under way at the end
LAG_S = 5.0
SEND_S = 30.0  # an idempotent producer never gives up by itself
REVOKE_S = 10.0  # for records under way, before their partition goes to another member
READ_MAX = 500
AHEAD = 1_000  # records of a partition that wait to begin
OPEN_MAX = 10_000  # from the first that is not done

_logger = logging.getLogger("holon_actors")


class KafkaSource:
    """Reads a topic, and the letters that were given back to the group."""

    def __init__(
        self,
        topics: Topics,
        settings: Mapping[str, Any],
        *,
        is_exact: bool,
        slots: int,
        runs_once: bool = False,
    ) -> None:
        self.name = f"topic {topics.source}"
        self.away = away_errors()
        self.lag: int | None = None
        self.last_answer: float | None = None  # no poll tells: it takes what was fetched before
        self._topics = topics
        self._settings = settings
        self._is_exact = is_exact  # results and offsets are committed together
        self._slots = slots
        self._runs_once = runs_once
        self._clients = Clients(topics.group, settings)
        self._partitions: dict[Any, Partition] = {}
        self._unopened: dict[Any, bool] = {}  # assigned partitions; True: this member had them
        self._opening = asyncio.Lock()
        self._session: Session | None = None
        self._committing = asyncio.Lock()
        self._commits: set[asyncio.Future[bool]] = set()  # kept, as nobody may wait for them
        self._is_closed = True
        self._commit_at = 0.0
        self._lag_at = 0.0
        self._poll_at = 0.0

    # --- life ---

    async def open(self, session: Session) -> None:
        """Join the group. Raises `ConfigError` if a topic is missing, as a consumer would wait for
        it without end.
        """
        self._session = session
        await self.close()  # what an attempt that has failed has left
        await self._clients.start()
        await self._topics.prepare(self._clients.admin, self._settings["bootstrap_servers"])
        self._note_answer()
        self._is_closed = False
        listener = listener_of(self.revoked, self.assigned)
        await self._clients.join([self._topics.source, self._topics.retry], listener)

    async def flush(self) -> None:
        """Commit what is done, and which attempts were not let end."""
        self._leave(self._partitions)
        await self._commit(attempts=True)

    async def close(self) -> None:
        """Leave the group."""
        self._is_closed = True
        self._leave([*self._partitions, *self._unopened])
        async with AsyncExitStack() as steps:  # the last one first, and all if this is cancelled
            steps.push_async_callback(self._clients.stop)
            steps.push_async_callback(self._drop, tuple(self._partitions))
            steps.push_async_callback(end_tasks, *self._commits)
            if self._commits:
                await asyncio.wait(self._commits, timeout=LAST_COMMIT_S)

    async def probe(self) -> None:
        """See `Source`."""
        await self._clients.probe(self._topics.source)

    def _note_answer(self) -> None:
        self.last_answer = asyncio.get_running_loop().time()

    # --- partitions ---

    async def revoked(self, partitions: set[Any]) -> None:
        """End the work on partitions that go to another member, and commit what is done."""
        assert self._session is not None
        self._leave(partitions)
        if partitions:
            await self._session.release(partitions, REVOKE_S)
            try:
                await self._commit(attempts=True)
            except Exception as error:  # noqa: BLE001  # the next owner repeats what was not committed
                _logger.warning("%s: offsets were not committed: %r", self.name, error)
        await self._drop(partitions)

    def _leave(self, partitions: Iterable[Any]) -> None:
        """Begin no more records of partitions. The reader may be at work on them."""
        for partition in partitions:
            self._unopened.pop(partition, None)
            if partition in self._partitions:
                self._partitions[partition].leave()

    async def _drop(self, partitions: Iterable[Any]) -> None:
        gone = [self._partitions.pop(each, None) for each in partitions]
        owned = [each.transactions for each in gone if each is not None]
        await asyncio.gather(*(each.stop() for each in owned if each is not None))

    async def assigned(self, partitions: set[Any], *, is_ours: bool = False) -> None:
        """Begin with the offsets and the attempts that earlier owners have committed. If this one
        had the partitions before, all its attempts have ended.

        aiokafka would log an error, and read on. So the reader tries again, before it reads.
        """
        if self._is_closed:  # its producers would fence the next owner
            return
        self._unopened |= dict.fromkeys(partitions, is_ours)
        try:
            await self._open_partitions()
        except Exception as error:  # noqa: BLE001  # the reader raises it if it stays
            _logger.warning("%s: partitions could not be opened: %r", self.name, error)

    async def _open_partitions(self) -> None:
        async with self._opening:
            consumer = self._clients.consumer
            due = {
                each: ours for each, ours in self._unopened.items() if each in consumer.assignment()
            }
            if not due:
                return
            await self._drop(due)
            fenced: dict[Any, PartitionTransactions] = {}
            try:
                if self._is_exact:  # the last owner commits no more
                    for each in due:
                        fenced[each] = PartitionTransactions(
                            each, self._topics.group, self._settings
                        )
                    starts = (made.start() for made in fenced.values())
                    for error in await asyncio.gather(*starts, return_exceptions=True):
                        if error is not None:
                            raise error
                known = await self._clients.committed(list(due))
                for each, is_ours in due.items():
                    if each in self._unopened:  # else it has just gone to another member
                        progress = await self._begin_at(each, known[each], is_ours=is_ours)
                        self._add(each, progress, fenced)
            finally:
                await asyncio.gather(*(made.stop() for made in fenced.values()))

    def _add(
        self, name: Any, progress: PartitionProgress, fenced: dict[Any, PartitionTransactions]
    ) -> None:
        """Take a partition with its producer, unless it has gone meanwhile."""
        if self._unopened.pop(name, None) is not None:
            self._partitions[name] = Partition(name, progress, fenced.pop(name, None))
            if name.topic == self._topics.source and self._session is not None:
                self._session.intake.know(name)

    async def _begin_at(self, partition: Any, found: Any, *, is_ours: bool) -> PartitionProgress:
        if found.offset < 0:
            await self._clients.consumer.seek_to_beginning(partition)
            return PartitionProgress(None, stays_careful=self._runs_once)
        self._clients.consumer.seek(partition, found.offset)
        metadata = "" if is_ours and not self._runs_once else found.metadata
        return PartitionProgress(found.offset, metadata, stays_careful=self._runs_once)

    # --- reading ---

    async def read(self, session: Session) -> Sequence[Message]:
        """See `Source`. Polls go on while no partition has room."""
        clock = asyncio.get_running_loop().time
        consumer = self._clients.consumer
        if self._unopened:
            await self._open_partitions()
        full = self._full(session)
        if full:  # a poll would wait for the others
            await session.wait_for_change(POLL_MS / 1000)
            full = self._full(session)
        if len(full) < len(self._partitions) or not full or clock() >= self._poll_at:
            self._pause(full, consumer)
            waits = any(each.is_waiting for each in self._partitions.values())
            wait_ms = 0 if full else POLL_MS // 20 if waits else POLL_MS
            found = await consumer.getmany(timeout_ms=wait_ms, max_records=READ_MAX)
            self._poll_at = clock() + FULL_POLL_S
            for partition, records in found.items():
                if partition in self._partitions:  # else it has just gone to another member
                    self._partitions[partition].add(records)
        now = clock()
        if now >= self._commit_at or any(each.is_waiting for each in self._partitions.values()):
            await self._commit()
            self._commit_at = now + COMMIT_S
        if now >= self._lag_at:
            await self._measure_lag(session)
            self._lag_at = now + LAG_S
        return await self._next(session)

    def _full(self, session: Session) -> set[Any]:
        """Return the partitions that have enough to do."""
        if not session.has_room:
            return set(self._partitions)
        return {
            partition
            for partition, state in self._partitions.items()
            if len(state.buffer) + session.intake.count(partition) >= AHEAD
            or len(state.progress) >= OPEN_MAX
        }

    def _pause(self, full: set[Any], consumer: Any) -> None:
        """Fetch nothing for partitions that are full, while others are read."""
        paused = consumer.paused()
        if full - paused:
            consumer.pause(*full - paused)
        if paused - full:
            consumer.resume(*(paused - full) & consumer.assignment())

    async def _next(self, session: Session) -> list[Message]:
        """Return the messages that may begin. Those that may have ended several processes come one
        by one, when nothing else is under way.
        """
        careful = [each for each in self._partitions.values() if each.is_waiting]
        suspects = [each for each in careful if each.has_suspect(self._slots)]
        if suspects and session.is_busy:
            return []
        for each in suspects[:1] or careful:
            each.begin_carefully(self._slots)
        if any(each.due for each in careful) and not await self._commit(attempts=True):
            return []  # another member may have them, and knows of no attempts
        partitions = self._partitions.values()  # some may have gone meanwhile
        messages = [message for each in partitions for message in each.take_due()]
        if not suspects:
            for each in partitions:
                if not each.progress.is_careful:
                    messages += each.take_all()
        return messages

    async def _measure_lag(self, session: Session) -> None:
        from aiokafka.errors import IllegalStateError  # noqa: PLC0415  # an extra, which is there

        consumer = self._clients.consumer
        partitions = [each for each in self._partitions if each in consumer.assignment()]
        try:
            ends = await consumer.end_offsets(partitions) if partitions else {}
            begun = {each: await consumer.position(each) for each in partitions}
        except IllegalStateError:  # some have just gone to another member
            return
        if partitions or await self._clients.is_answered(self._topics.source):
            self._note_answer()
        lag = sum(max(0, ends[each] - begun[each]) for each in partitions)
        for each, state in self._partitions.items():
            lag += len(state.buffer) + session.intake.count(each)
        self.lag = lag

    async def begin_again(self, message: Message) -> bool:
        """See `Source`. The attempt is committed with the next offsets."""
        return True

    # --- what is done ---

    def letter_refusal(self, message: Message) -> str | None:
        """See `Source`."""
        size = least_letter_size(message.origin[1], self._topics.group, message.attempts)
        if size <= record_max(self._settings):
            return None
        return (
            f"its dead letter needs {size:,} bytes, so the partition waits: raise max_request_size"
            f" of the client, and max.message.bytes of the topic {self._topics.letters}"
        )

    async def settle(self, done: Sequence[Settled]) -> None:
        """See `Source`. With transactions, results wait for the next commit."""
        sending: list[tuple[Settled, asyncio.Future[Any]]] = []
        try:
            async with asyncio.timeout(SEND_S):
                for settled in done:
                    state, record = settled.message.origin
                    sent = None if settled.written else self._sent_for(settled, record)
                    if state.transactions is not None:
                        state.transactions.write(record.offset, sent)
                    elif sent is not None:
                        sending.append((settled, await self._send(sent)))
                for _, future in sending:
                    await future
        finally:  # if one was not written, the others are not written again
            for settled, future in sending:
                is_written = future.done() and not future.cancelled()
                settled.written = is_written and future.exception() is None
        for settled in done:
            state, record = settled.message.origin
            state.progress.finish(record.offset)

    async def _send(self, sent: Sent) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = await self._clients.producer.send(
            sent.topic, sent.value, key=sent.key, headers=sent.headers
        )
        return future

    def _sent_for(self, settled: Settled, record: Any) -> Sent | None:
        topics, message = self._topics, settled.message
        if settled.reason is not None and topics.letters is not None:
            headers = letter_headers(record, topics.group, settled, record_max(self._settings))
            return Sent(topics.letters, letter_value(record), record.key, headers)
        if topics.output is None or settled.reason is not None:
            return None
        kept = [each for each in record.headers if message.passes_on(each[0])]
        if message.traceparent is not None:
            kept.append(("traceparent", message.traceparent))
        return Sent(topics.output, settled.result, record.key, kept)

    async def _commit(self, *, attempts: bool = False) -> bool:
        """Commit what all records before are done with. Returns False if the group refuses that. A
        commit goes on if this is cancelled: the next one would write its results again.
        """
        task = asyncio.ensure_future(self._commit_all(attempts))
        self._commits.add(task)
        task.add_done_callback(self._commits.discard)
        return await asyncio.shield(task)

    async def _commit_all(self, attempts: bool) -> bool:
        """Partitions are revoked at any time, so the reader may be committing, too."""
        async with self._committing:
            changes = {
                partition: change
                for partition, state in self._partitions.items()
                if (change := state.progress.to_commit(attempts=attempts)) is not None
            }
            if self._is_exact:
                states = self._partitions
                work = (self._commit_exactly(states[each], *changes[each]) for each in changes)
                await asyncio.gather(*work)
                return True  # a partition whose commit has failed has no records any more
            return not changes or await self._commit_offsets(changes)

    async def _commit_offsets(self, changes: Mapping[Any, tuple[int, str]]) -> bool:
        from aiokafka.errors import (  # noqa: PLC0415  # an extra, which is there
            CommitFailedError,
            IllegalStateError,
        )

        states = {each: self._partitions[each] for each in changes}
        try:
            await self._clients.consumer.commit(changes)
        except (CommitFailedError, IllegalStateError) as error:  # they are another member's by now
            _logger.warning("%s: offsets were not committed: %r", self.name, error)
            return False
        self._note_answer()
        for partition, change in changes.items():
            states[partition].progress.committed(*change)
        return True

    async def _commit_exactly(self, state: Partition, offset: int, metadata: str) -> None:
        """Commit results and offset of a partition together. If that fails, nobody knows which of
        both happened: the partition begins anew at what is committed.
        """
        assert state.transactions is not None
        try:
            await state.transactions.commit(offset, metadata)
        except Exception as error:  # noqa: BLE001  # aiokafka raises errors of many kinds
            where = state.name.topic, state.name.partition
            _logger.warning("topic %s, partition %d is restarted: %r", *where, error)
            if state.is_leaving:
                return
            assert self._session is not None
            state.leave()
            await self._session.release({state.name}, 0.0)
            if self._partitions.get(state.name) is state:  # else it has gone meanwhile
                await self.assigned({state.name}, is_ours=True)
            return
        self._note_answer()
        state.progress.committed(offset, metadata)
