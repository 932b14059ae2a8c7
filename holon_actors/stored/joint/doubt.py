"""Sees a joint write through, for all keys that one host has in it. `core.joint` has the terms.

One key stands for all of them. Its head shows whether the write is applied, and its fence stops the
whole write. A doubt belongs to no actor, so it ends whatever becomes of those.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.actors.keyed.stored_messages import TransactionNews
from holon_actors.errors import ConfigError, RowRefused
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import entity_layouts
from holon_actors.storage.sql_tables import name_table
from holon_actors.storage.store import TableBlocked, Write
from holon_actors.stored.core import joint
from holon_actors.stored.core.joint import Event, Participant, Phase
from holon_actors.stored.writes.loading import read_keys

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey

_logger = logging.getLogger("holon_actors.durable")


class Doubt:
    """One host's end of a joint write. `start_task` runs work until the store closes.

    Attributes:
        outcome: It ends with True once the write is applied, and with False once it can no longer
            be. It is cancelled only when the store closes.
        refusal: The error of a SQL table that has refused one of the rows.
        obstacle: Why the write is not applied, if it is not, and no row was refused.
    """

    _write: Write  # That of `key`.
    _writer: StoreConnection  # Only the leader has this.

    def __init__(
        self,
        key: StoredKey,
        participant: Participant,
        start_task: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self.participant = participant
        self.outcome: asyncio.Future[bool] = key.hosted.system.loop.create_future()
        self.refusal: RowRefused | None = None
        self.obstacle = "another writer came first"
        self.is_sent = False  # The leader has given the write to the store.
        self._key = key
        self._hosted = key.hosted
        self._start_task = start_task
        self._has_table = False
        self._failed_commits = 0  # The writer's count when it has got the write.
        # This leads to the next event.
        self._pending: asyncio.TimerHandle | asyncio.Future[Any] | None = None

    def commit(self, write: Write, others: Sequence[Write | bytes]) -> None:
        """As the leader, commit the write of `key` together with those of all other keys."""
        joined = tuple(map(joint.unpack_write, others))
        self._write = write
        self._has_table = any(part.row is not None or part.inserts for part in (write, *joined))
        writer = self._writer = _choose_writer(self._key, joined)
        self._failed_commits = writer.failed_commits
        self.is_sent = True
        self._pending = writer.write(write._replace(joined=joined), self._take_result)

    def wait(self, write: Write, *, has_table: bool) -> None:
        """Wait for the leader to commit the write of `key`. Any key of it may have a SQL table."""
        system = self._hosted.system
        self._write = write
        self._has_table = has_table
        self._pending = system.loop.call_later(joint.LOOK_S, self._look, context=system._context)

    def take_news(self, news: TransactionNews) -> None:
        """Take the news of a leader."""
        self.participant.take_news(news.attempt, is_committed=news.is_committed)
        self._end_if_over()

    def close(self) -> None:
        """Give up waiting, unless the outcome is known. The write may still be applied."""
        self.outcome.cancel()
        if self._pending is not None:
            self._pending.cancel()

    def _take_result(self, applied: asyncio.Future[bool]) -> None:
        if self.outcome.done():
            return
        if applied.cancelled():  # The writer has closed with its name, and other names go on.
            self.participant.take(Event.IS_LEFT_OPEN)
        else:
            error = applied.exception()
            if isinstance(error, TableBlocked):
                self.obstacle = str(error)
            elif isinstance(error, RowRefused):
                self.refusal = error
            self.participant.take_result(
                is_applied=error is None and applied.result(),
                is_refused=error is not None,
                is_only_copy=self._failed_commits == self._writer.failed_commits,
            )
        self._end_if_over()
        self._look()

    def _end_if_over(self) -> None:
        if self.participant.is_over and not self.outcome.done():
            self.outcome.set_result(self.participant.phase is Phase.COMMITTED)
            if self._pending is not None:
                self._pending.cancel()

    def _look(self) -> None:
        if not self.outcome.done():
            self._pending = None  # An eager task may end the doubt before it is assigned.
            self._pending = self._start_task(self._look_until_over())

    async def _look_until_over(self) -> None:
        key = self._key
        participant = self.participant
        connection = self._hosted.background
        fences_at = connection.local_time() + joint.HOLD_S
        while not participant.is_over:
            try:
                (read,) = await read_keys(connection, [key.name])
                stored_rows, _ = read.decode(key.name, connection)
            except ConfigError:  # Another writer has damaged the head, which the load reports.
                participant.take(Event.FINDS_OTHER_VERSION)
                break
            participant.take_version(self._write, stored_rows.row_version)
            if connection.local_time() >= fences_at:
                participant.take(Event.HAS_WAITED)
            is_fencing = participant.phase is Phase.FENCING
            if is_fencing and await self._fence(stored_rows.write(key.permit)):
                _logger.warning("%s gives up a transaction that was not committed", key.address)
                participant.take(Event.FINDS_OTHER_VERSION)
            elif not participant.is_over:
                await asyncio.sleep(joint.LOOK_S)
        self._pending = None
        self._end_if_over()

    def _fence(self, unchanged: Write) -> asyncio.Future[bool]:
        """It has the version of a command, so that the fill of a SQL table visits the key again.

        While a joint write waits for a row of a table, it keeps this key's head locked. The fence
        then waits too, and must not hold up the other writes of the shared connection.
        """
        hosted = self._hosted
        writer = hosted.store.open_writer("fences") if self._has_table else hosted.background
        stamp = entity_layouts.make_command_version(unchanged.expected, unchanged.stamp)
        return writer.write(unchanged._replace(stamp=stamp))


def _choose_writer(key: StoredKey, joined: Sequence[Write]) -> StoreConnection:
    """Return the connection for a joint write of a key and some others.

    A lock on another class's table must not hold up the key's own connection, which the keys
    outside of transactions need too.
    """
    own_table = name_table(key.name.type)
    for write in joined:
        if write.inserts or (write.row is not None and write.row.layout.name != own_table):
            return key.hosted.store.open_writer("joint writes")
    return key.services.writer
