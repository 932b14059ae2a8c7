"""A Kafka topic as the `Source` of a consumer: one member of a consumer group.

The consumer's `Session` calls `read` for messages, runs the flow on them, and hands them back to
`settle`, which writes their results. A *dead letter* is a record that the group has given up on.

The member reads the source topic and the group's retry topic, which has the replayed dead letters.
Each call of `read` polls, commits if that is due, and returns the messages that may start. A
partition that has enough to do is *full*, and is paused. Polling goes on even if all are full, or
the group would drop the member.

In a *rebalance* the group reassigns its partitions. aiokafka then calls `revoked`, which lets the
running flows finish and commits, and afterwards `assigned`, which starts at the committed offsets.
Both run concurrently with `read`, so a partition may be gone after any `await`.

`Partition` has the state of one partition, and `progress` explains what a commit contains.

A newly assigned partition starts *carefully*: the attempts of its first records are committed
before they run, so that a record which crashes the process can be found. With transactions,
starting a partition's producer *fences* its last owner, whose commits the broker then rejects.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.consuming.session import Session
from holon_actors.integrations.consuming.source import BrokerRefused, Message, Settled
from holon_actors.integrations.kafka.clients import (
    Clients,
    listener_of,
    record_max,
    unreachable_errors,
)
from holon_actors.integrations.kafka.exactly_once import ExactWriter
from holon_actors.integrations.kafka.letters import least_dead_letter_size
from holon_actors.integrations.kafka.partition import Partition
from holon_actors.integrations.kafka.progress import PartitionProgress
from holon_actors.integrations.kafka.rejections import missing_permission, permissions_named
from holon_actors.integrations.kafka.results import Results, Writer
from holon_actors.integrations.kafka.topics import Topics, consumer_defaults, no_topic, revoke_s
from holon_actors.integrations.kafka.transactions import PartitionTransactions
from holon_actors.util.loops.asyncio_private import quiet_shield

POLL_MS = 200
FULL_POLL_S = 0.5  # the interval between polls while all partitions are full
COMMIT_S = 1.0  # the interval between commits
LAST_COMMIT_S = 5.0  # the time limit of the last commit of a partition
LAG_S = 5.0  # the interval between measurements of the lag
ASK_S = 10.0  # the time limit of a request for topics or offsets
# While the broker keeps rejecting fetches, the next rejection comes within this time. So after this
# long without one, the problem counts as over.
REJECTION_S = 3.0
READ_MAX = 500  # records per poll, by default
AHEAD = 1_000  # A partition is full when this many of its records wait to start.
# A partition is also full when it has started this many records from its first unfinished one on.
OPEN_MAX = 10_000

_logger = logging.getLogger("holon_actors")


# --- where to start, and where to continue if an offset is gone ---
#
# aiokafka would reset such an offset without a warning, so `auto_offset_reset` is applied here.


@dataclass(frozen=True, slots=True)
class Reset:
    """The offset at which to continue after the next one has vanished, and the loss to report."""

    offset: int
    lost: int  # offsets that were skipped, or 0 if it is unknown how many records are gone
    text: str


async def first_offset(consumer: Any, partition: Any, policy: str) -> int | None:
    """Seek to the start for a group that has committed nothing.

    Returns the offset if it has to be committed. That is so for "latest": otherwise the next owner
    would start at a later end, and skip the records in between.
    """
    if policy == "none":
        raise BrokerRefused(
            f"the group has no offset for partition {partition.partition}, and auto_offset_reset"
            ' is "none"'
        )
    if policy == "earliest":
        await consumer.seek_to_beginning(partition)
        return None
    end: int = (await consumer.end_offsets([partition]))[partition]
    consumer.seek(partition, end)
    return end


def reset_of(partition: Any, offset: int, first: int, end: int, policy: str) -> Reset:
    """Return what follows if an offset is not in a partition that reaches from `first` to `end`.
    Raises `BrokerRefused` if the policy is to wait for an operator.
    """
    where = f"partition {partition.partition} of {partition.topic!r}"
    if offset < first:
        text = f"Kafka deleted the offsets {offset} to {first - 1} of {where} before they were read"
    else:
        text = f"{where} was truncated or recreated: it ends at {end}, before the offset {offset}"
    if policy == "none":
        raise BrokerRefused(f'{text}, and auto_offset_reset is "none"')
    target = first if policy == "earliest" else end
    lost = target - offset if offset < first else 0
    return Reset(target, lost, f"{text}; continuing at the {policy} offset, {target}")


class KafkaSource:
    """Reads a topic, and the dead letters that were given back to the group."""

    # `open` sets these.
    _session: Session
    _results: Results
    _writer: Writer | ExactWriter

    def __init__(
        self,
        topics: Topics,
        settings: Mapping[str, Any],
        *,
        is_exact: bool,
        slots: int,
        grace_s: float,
        runs_once: bool = False,
    ) -> None:
        self.name = f"topic {topics.source}"
        self.unreachable_errors = unreachable_errors()
        self.lag: int | None = None
        self.last_response: float | None = None  # Polls do not set it: they read a buffer.
        self._topics = topics
        self._settings = settings
        self._is_exact = is_exact  # results and offsets are committed together
        self._slots = slots
        self._runs_once = runs_once
        self._clients = Clients(topics.group, settings)
        self._partitions: dict[Any, Partition] = {}
        self._unopened: set[Any] = set()  # assigned partitions that are not in `_partitions` yet
        # For partitions whose last commit has failed: what the broker had, and what it should have.
        self._unsaved: dict[Any, tuple[tuple[int, str], tuple[int, str]]] = {}
        self._opening = asyncio.Lock()
        self._revoke_s = revoke_s(settings, grace_s)  # how long flows get in a rebalance
        self._defaults = consumer_defaults(settings, grace_s)
        self._read_max = settings.get("max_poll_records") or READ_MAX
        self._rejected_until = 0.0  # until then, fetches count as rejected: see `REJECTION_S`
        self._committing = asyncio.Lock()
        # Commits in flight. Their callers may be cancelled, so this set keeps the tasks alive.
        self._commits: set[asyncio.Future[set[Any]]] = set()
        self._is_closed = True
        self._is_revoking = False  # True during a rebalance
        self._commit_at = 0.0  # when the next commit is due
        self._lag_at = 0.0  # when the lag is next measured
        self._poll_at = 0.0  # when the next poll is due if all partitions are full

    # --- life ---

    async def open(self, session: Session) -> None:
        """Join the group. Raises `ConfigError` if a topic or a permission is missing, as a consumer
        would wait for it without end.
        """
        self._session = session
        await self.close()  # An earlier attempt that has failed may have left clients behind.
        clients = self._clients
        topics = self._topics
        results = self._results = Results(topics, record_max(self._settings), session)
        self._writer = Writer(clients, results)
        await clients.start()
        await topics.prepare(clients.admin, self._settings["bootstrap_servers"])
        self._note_response()
        if self._is_exact:
            self._writer = ExactWriter(clients, results, session, self._explain)
        elif topics.written:
            with permissions_named("Write", ConfigError, *topics.written):
                await clients.started_producer()
        self._is_closed = False
        self._expect_rebalance()
        session.note_problem("read", "joining the group")
        with permissions_named("Read", ConfigError):
            listener = listener_of(self.revoked, self.assigned)
            await clients.join([topics.source, topics.retry], listener, self._defaults)
            with suppress(BrokerRefused, *self.unreachable_errors):  # `read` tries again.
                await self._open_partitions()

    async def flush(self) -> None:
        """Commit the finished records, and take back the attempts of those that were given up."""
        self._leave(self._partitions)
        await self._commit_last(set(self._partitions))

    async def close(self) -> None:
        """Leave the group."""
        self._is_closed = True
        self._leave([*self._partitions, *self._unopened])
        # The stack runs these steps in reverse order, and all of them even after a cancellation.
        async with AsyncExitStack() as steps:
            steps.push_async_callback(self._clients.stop)
            steps.push_async_callback(self._drop, tuple(self._partitions))
            steps.push_async_callback(end_tasks, *self._commits)
            if self._commits:
                await asyncio.wait(self._commits, timeout=LAST_COMMIT_S)

    async def probe(self) -> None:
        """See `Source`."""
        try:
            await self._clients.probe(self._topics.source)
        except ConfigError as error:  # The login worked at the start, and has been changed since.
            self._session.note_problem("login", str(error))
            raise

    def _note_response(self) -> None:
        self.last_response = asyncio.get_running_loop().time()
        self._session.note_problem("login", None)

    # --- partitions ---

    def _expect_rebalance(self) -> None:
        """Tell the session not to count the coming rebalance as a stall.

        In a rebalance, no poll returns until all members have finished their flows.
        """
        limit_s = self._defaults["rebalance_timeout_ms"] / 1000
        self._session.pauses_until = asyncio.get_running_loop().time() + limit_s + ASK_S

    async def revoked(self, partitions: set[Any]) -> None:
        """Let the flows of partitions that may go to another member finish, and commit."""
        self._is_revoking = True
        self._expect_rebalance()
        self._leave(partitions)
        if partitions:
            await self._hand_over(partitions)
        for name in partitions & self._partitions.keys():
            state = self._partitions[name]
            if not self._is_exact:
                change = state.to_commit(attempts=True)
                if change is not None:
                    self._unsaved[name] = state.saved, change
        await self._drop(partitions)

    async def _hand_over(self, partitions: set[Any]) -> None:
        """Wait for the running flows of these partitions, and commit for their next owner."""
        given_up = await self._session.release(partitions, self._revoke_s)
        if given_up:
            _logger.warning("%s: records that did not finish in time: %d", self.name, given_up)
        try:
            await self._commit_last(partitions)
        except Exception as error:  # noqa: BLE001  # the next owner repeats what was not committed
            _logger.warning("%s: offsets were not committed: %r", self.name, error)

    def _leave(self, partitions: Iterable[Any]) -> None:
        """Start no more records of these partitions, which `read` may be working on right now."""
        for partition in partitions:
            self._unopened.discard(partition)
            if partition in self._partitions:
                self._partitions[partition].leave()

    async def _drop(self, partitions: Iterable[Any]) -> None:
        """Forget partitions, and stop their transactional producers."""
        popped = [self._partitions.pop(name, None) for name in partitions]
        states = [state for state in popped if state is not None]
        for state in states:
            self._session.note_problem(state.name, None)
        stops = [state.transactions.stop() for state in states if state.transactions is not None]
        await asyncio.gather(*stops)

    async def assigned(self, partitions: set[Any]) -> None:
        """Open new partitions at the offsets and attempts that earlier owners have committed.

        If this raised, aiokafka would only log the error and read on. So a partition that fails
        stays in `_unopened`, and `read` tries again before it polls.
        """
        # A closed member must not start producers, which would fence the next owner.
        if self._is_closed:
            return
        self._is_revoking = False
        self._note_response()
        self._session.pauses_until = asyncio.get_running_loop().time() + ASK_S
        self._unopened |= partitions
        try:
            await self._open_partitions()
        except Exception as error:  # noqa: BLE001  # `read` raises the error if it persists.
            _logger.warning("%s: partitions could not be opened: %r", self.name, error)

    async def _open_partitions(self) -> None:
        """Create the state of each assigned partition that has none, from its committed offset."""
        async with self._opening:
            names = self._unopened & self._clients.consumer.assignment()
            if not names:
                return
            await self._drop(names)
            # Each partition takes its producer out of this dict. Those that remain are stopped.
            producers: dict[Any, PartitionTransactions] = {}
            try:
                if self._is_exact:
                    # Fence the last owners before reading the offsets, so that they cannot change.
                    for name in names:
                        producers[name] = PartitionTransactions(
                            name, self._topics.group, self._settings
                        )
                    starts = (producer.start() for producer in producers.values())
                    for error in await asyncio.gather(*starts, return_exceptions=True):
                        if error is not None:
                            raise error
                committed = await self._clients.committed(list(names))
                for name in names:
                    # At each `await`, the partition may go to another member.
                    if name not in self._unopened:
                        continue
                    saved = committed[name].offset, committed[name].metadata or ""
                    progress = await self._start_at(name, saved)
                    if name in self._unopened:
                        self._add(Partition(name, progress, producers.pop(name, None), saved=saved))
            finally:
                await asyncio.gather(*(producer.stop() for producer in producers.values()))

    def _add(self, state: Partition) -> None:
        self._unopened.discard(state.name)
        self._unsaved.pop(state.name, None)
        self._partitions[state.name] = state
        state.is_retry = state.name.topic != self._topics.source
        if not state.is_retry:
            self._session.intake.know(state.name)

    async def _start_at(self, partition: Any, saved: tuple[int, str]) -> PartitionProgress:
        """Seek to the first record to run. `saved` is the offset and metadata at the broker.

        This member may have had the partition before, and failed to commit. If no other member has
        committed since, it continues where it was, so that finished records do not run again.
        """
        consumer = self._clients.consumer
        saved_at_failure, unsaved = self._unsaved.get(partition, (None, saved))
        offset, metadata = unsaved if saved_at_failure == saved else saved
        if offset >= 0:
            consumer.seek(partition, offset)
            return self._progress_from(offset, metadata, saved)
        first = await first_offset(consumer, partition, self._policy(partition))
        return self._progress_from(first, "", saved)

    def _progress_from(
        self, offset: int | None, metadata: str, saved: tuple[int, str]
    ) -> PartitionProgress:
        progress = PartitionProgress(offset, metadata, stays_careful=self._runs_once)
        progress.assume(*saved)
        return progress

    def _policy(self, partition: Any) -> str:
        """Return `auto_offset_reset` for a partition. No replayed dead letter is skipped."""
        is_source = partition.topic == self._topics.source
        return str(self._settings.get("auto_offset_reset", "earliest")) if is_source else "earliest"

    async def _reset(self, name: Any, offset: int) -> None:
        """Continue a partition that no longer has `offset`, by the policy, and report the loss."""
        consumer = self._clients.consumer
        state = self._partitions.get(name)
        async with asyncio.timeout(ASK_S):
            first = (await consumer.beginning_offsets([name]))[name]
            end = (await consumer.end_offsets([name]))[name]
        if state is None or state.is_leaving:
            return
        reset = reset_of(name, offset, first, end, self._policy(name))
        if reset.offset > offset:
            state.gap_ends_at = reset.offset
            consumer.seek(name, reset.offset)
        elif not await self._rewind(state, reset.offset):
            return
        self._session.note_lost(reset.lost, reset.text)

    async def _rewind(self, state: Partition, offset: int) -> bool:
        """Restart a truncated partition at an earlier offset. Return False if it has gone.

        The records in flight finish first, because their offsets will come again with other
        records.
        """
        name = state.name
        state.leave()
        self._expect_rebalance()
        await self._hand_over({name})
        if self._partitions.get(name) is not state or self._is_revoking:
            return False
        self._unsaved[name] = state.saved, (offset, "")
        await self.assigned({name})
        return True

    # --- reading ---

    async def read(self, session: Session) -> Sequence[Message]:
        """See `Source`. Polls go on while no partition has capacity."""
        with permissions_named("Read", BrokerRefused):
            return await self._read(session)

    async def _read(self, session: Session) -> Sequence[Message]:
        """Poll, commit and measure the lag when due, and return the messages that may start."""
        clock = asyncio.get_running_loop().time
        consumer = self._clients.consumer
        if self._unopened:
            await self._open_partitions()
        await self._skip_markers()
        session.is_blocked = any(state.is_blocked for state in self._partitions.values())
        self._results.retry_held(tuple(self._partitions.values()), clock())
        full = self._full(session)
        if full:  # Wait for capacity here, because a poll would only wait for the other partitions.
            await session.wait_for_change(POLL_MS / 1000)
            full = self._full(session)
        are_all_full = bool(full) and len(full) >= len(self._partitions)
        if not are_all_full or clock() >= self._poll_at:
            self._pause(full, consumer)
            fetched = await self._poll(self._poll_wait_ms(has_full=bool(full)))
            self._poll_at = clock() + FULL_POLL_S
            for partition, records in fetched.items():
                if partition in self._partitions:  # Otherwise it has just gone to another member.
                    self._partitions[partition].add(records)
        now = clock()
        if now >= self._commit_at or self._has_waiting():
            await self._commit()
            self._commit_at = now + COMMIT_S
        if now >= self._lag_at:
            await self._measure_lag(session)
            self._lag_at = now + LAG_S
        return await self._next(session)

    def _has_waiting(self) -> bool:
        """Return whether a partition that starts carefully has records that wait for a commit."""
        return any(state.is_waiting for state in self._partitions.values())

    def _poll_wait_ms(self, *, has_full: bool) -> int:
        """Return how long a poll may wait for records, without holding up other work."""
        if has_full:
            return 0
        return POLL_MS // 20 if self._has_waiting() else POLL_MS

    async def _skip_markers(self) -> None:
        """Let the offset to commit pass the transaction markers and aborted records at the end.

        No poll returns those. If the offset stayed before them, the group would always seem to lag,
        and the offset would become invalid once retention had deleted them.
        """
        consumer = self._clients.consumer
        for name in self._partitions.keys() & consumer.assignment():
            state = self._partitions[name]
            # With a saved offset, the consumer has a position and does not wait for one.
            if state.saved[0] >= 0 and not state.buffer and not state.is_leaving:
                state.progress.skip_to(await consumer.position(name))

    async def _poll(self, wait_ms: int) -> Mapping[Any, list[Any]]:
        """Return new records. A partition that cannot be read holds up no other."""
        from aiokafka import errors  # noqa: PLC0415  # an extra

        clock = asyncio.get_running_loop().time
        consumer = self._clients.consumer
        if clock() >= self._rejected_until:
            self._session.note_problem("fetch", None)
        try:
            with permissions_named("Read", BrokerRefused):
                try:
                    records: Mapping[Any, list[Any]] = await consumer.getmany(
                        timeout_ms=wait_ms, max_records=self._read_max
                    )
                except errors.OffsetOutOfRangeError as error:
                    for name, offset in error.args[0].items():
                        await self._reset(name, offset)
                except errors.NoOffsetForPartitionError:
                    pass  # The partition is not open yet.
                else:
                    return records
        except BrokerRefused as rejected:
            if clock() >= self._rejected_until:
                _logger.error("%s: %s", self.name, rejected)  # A traceback would add nothing.
            self._session.note_problem("fetch", str(rejected))
            self._rejected_until = clock() + REJECTION_S
            self._session.pauses_until = max(self._session.pauses_until, clock() + ASK_S)
            await asyncio.sleep(POLL_MS / 1000)
        return {}

    def _full(self, session: Session) -> set[Any]:
        """Return the partitions that have enough to do."""
        if not session.has_capacity:
            return set(self._partitions)
        return {
            partition
            for partition, state in self._partitions.items()
            if len(state.buffer) + session.intake.count(partition) >= AHEAD
            or len(state.progress) >= OPEN_MAX
            or state.is_blocked
        }

    def _pause(self, full: set[Any], consumer: Any) -> None:
        """Fetch nothing for partitions that are full, while others are read."""
        paused = consumer.paused()
        if full - paused:
            consumer.pause(*full - paused)
        if paused - full:
            consumer.resume(*(paused - full) & consumer.assignment())

    async def _next(self, session: Session) -> list[Message]:
        """Return the messages that may start.

        A *suspect* is a record that may have crashed several processes. Suspects are returned one
        by one, when nothing else is in flight.
        """
        careful = [state for state in self._partitions.values() if state.is_waiting]
        suspects = [state for state in careful if state.has_suspect(self._slots)]
        if suspects and session.is_busy:
            return []
        for state in suspects[:1] or careful:
            state.start_carefully(self._slots)
        failed: set[Any] = set()
        if any(state.due for state in careful):
            failed = await self._commit(attempts=True)
        # Partitions may have gone during the commit, and those whose commit has failed may be
        # another member's.
        partitions = [state for name, state in self._partitions.items() if name not in failed]
        messages = [message for state in partitions for message in state.take_due()]
        if not suspects:
            for state in partitions:
                if not state.progress.is_careful:
                    messages += state.take_all()
        return messages

    async def _measure_lag(self, session: Session) -> None:
        """Set `lag` to the number of this member's records that have not started yet."""
        from aiokafka.errors import (  # noqa: PLC0415  # an extra
            IllegalStateError,
            UnknownTopicOrPartitionError,
        )

        consumer = self._clients.consumer
        partitions = [name for name in self._partitions if name in consumer.assignment()]
        try:
            async with asyncio.timeout(ASK_S):
                ends = await consumer.end_offsets(partitions) if partitions else {}
                positions = {name: await consumer.position(name) for name in partitions}
        except IllegalStateError:  # A partition has just gone to another member.
            return
        except (UnknownTopicOrPartitionError, *self.unreachable_errors):
            if await self._is_topic_missing():
                return
            raise
        if any(name.topic == self._topics.source for name in partitions):
            self._note_response()
            session.note_problem("topic", None)
        else:
            await self._is_topic_missing()
        lag = sum(max(0, ends[name] - positions[name]) for name in partitions)
        for name, state in self._partitions.items():
            lag += len(state.buffer) + session.intake.count(name)
        self.lag = lag

    async def _is_topic_missing(self) -> bool:
        """Ask for the source topic, and report if it has gone. False if no broker responds."""
        source = self._topics.source
        try:
            async with asyncio.timeout(REJECTION_S):
                is_missing = not await self._clients.has_topic(source)
        except Exception:  # noqa: BLE001  # aiokafka raises errors of many kinds
            return False
        self._note_response()
        self._session.note_problem("topic", f"Kafka has {no_topic(source)}" if is_missing else None)
        return is_missing

    async def record_attempt(self, message: Message) -> bool:
        """See `Source`. An attempt after the first is committed with the next offsets."""
        if message.is_counted:
            return True
        state, _ = message.origin
        while not state.is_leaving:
            if state.name not in await self._commit(attempts=True):
                return not state.is_leaving
            await asyncio.sleep(POLL_MS / 1000)
        return False

    # --- what is done ---

    def dead_letter_rejection(self, message: Message) -> str | None:
        """See `Source`."""
        _, record = message.origin
        size = least_dead_letter_size(record, self._topics.group, message.attempts)
        if size <= record_max(self._settings):
            return None
        return (
            f"its dead letter needs {size:,} bytes, so the partition waits: raise max_request_size"
            f" of the client, and max.message.bytes of the topic {self._topics.letters}"
        )

    async def settle(self, done: Sequence[Settled]) -> None:
        """See `Source`. With transactions, results wait for the next commit."""
        try:
            await self._writer.write(done)
        except Exception as error:
            raise BrokerRefused(await self._explain(error)) from error

    async def _explain(self, error: Exception) -> str:
        """Return why results were not written. A producer waits in silence for a missing topic."""
        why = missing_permission(error, "Write", *self._topics.written)
        if why is None:
            try:
                async with asyncio.timeout(REJECTION_S):
                    missing = self._topics.missing(set(await self._clients.admin.list_topics()))
            except Exception:  # noqa: BLE001  # aiokafka raises errors of many kinds
                why = "the broker is unreachable"
            else:
                why = repr(error) if missing is None else f"Kafka has {missing}"
        return f"results wait to be written: {why}"

    async def _commit_last(self, partitions: set[Any]) -> None:
        """Commit for the next owner. A transaction that has failed is repeated for some seconds."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + LAST_COMMIT_S
        while True:
            failed = partitions & await self._commit(attempts=True)
            if not failed or not self._is_exact:
                return
            states = [self._partitions[name] for name in failed & self._partitions.keys()]
            if clock() >= deadline or all(state.is_taken for state in states):
                return
            await asyncio.sleep(POLL_MS / 1000)

    async def _commit(self, *, attempts: bool = False) -> set[Any]:
        """Commit the progress of all partitions. Return those for which that has failed.

        The commit goes on if this call is cancelled. Otherwise the next one would write the same
        results again.
        """
        task = asyncio.ensure_future(self._commit_all(attempts))
        self._commits.add(task)
        task.add_done_callback(self._commits.discard)
        return await quiet_shield(task)

    async def _commit_all(self, attempts: bool) -> set[Any]:
        """Commit under a lock, because a rebalance may commit while `read` does."""
        async with self._committing:
            states = dict(self._partitions)
            if isinstance(self._writer, ExactWriter):
                work = (
                    self._commit_exactly(self._writer, state, attempts) for state in states.values()
                )
                outcomes = zip(states, await asyncio.gather(*work), strict=True)
                return {name for name, has_succeeded in outcomes if not has_succeeded}
            changes = {}
            for name, state in states.items():
                change = state.to_commit(attempts=attempts)
                if change is not None:
                    changes[name] = change
            if changes and not await self._commit_offsets(changes):
                return set(changes)
            return set()

    async def _commit_offsets(self, changes: Mapping[Any, tuple[int, str]]) -> bool:
        """Commit offsets and metadata without a transaction. Return whether that has succeeded."""
        from aiokafka.errors import (  # noqa: PLC0415  # an extra
            CommitFailedError,
            IllegalStateError,
        )

        states = {name: self._partitions[name] for name in changes}
        try:
            await self._clients.consumer.commit(changes)
        except (CommitFailedError, IllegalStateError) as error:
            # The partitions are another member's by now.
            _logger.warning("%s: offsets were not committed: %r", self.name, error)
            return False
        self._note_response()
        for partition, change in changes.items():
            states[partition].committed(*change)
        return True

    async def _commit_exactly(self, writer: ExactWriter, state: Partition, attempts: bool) -> bool:
        """Commit one partition with a transaction, and return whether that has succeeded.

        If another member has had the partition meanwhile, restart it at the committed offset.
        """
        was_taken = state.is_taken
        has_succeeded = await writer.commit(state, attempts=attempts)
        if state.is_taken and not was_taken:
            where = state.name.topic, state.name.partition
            _logger.warning("topic %s, partition %d is restarted: another member had it", *where)
            if not state.is_leaving:
                state.leave()
                await self._session.release({state.name}, 0.0)
                if self._partitions.get(state.name) is state and not self._is_revoking:
                    await self.assigned({state.name})
        return has_succeeded
