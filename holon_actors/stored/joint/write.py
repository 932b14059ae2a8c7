"""Takes the write of a key that is in a transaction, in place of the store.

It belongs to the key and not to its actor, so a doubt ends whatever becomes of that.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import TransactionNews
from holon_actors.errors import ConfigError, RowRefused
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import entity_layouts
from holon_actors.storage.store import Write
from holon_actors.stored.core import joint
from holon_actors.stored.core.joint import Event, Participant, Phase
from holon_actors.stored.writes.loading import read_keys

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey

_logger = logging.getLogger("holon_actors.durable")


def announce(key: StoredKey, participant: Participant, later_parts: Sequence[Any]) -> None:
    """Give the later keys the news, if there is any. Each could also find it in the store."""
    is_committed = participant.news
    if is_committed is None:
        return
    news = TransactionNews(participant.attempt, is_committed)
    names = key.states.system._keyed_actors.names
    for name, later_key, _ in later_parts:
        if name in names:
            ref = KeyRef(names[name].router, later_key)
            if ref._router.routes[ref._shard] is not None:
                ref.tell(news)


@dataclass(slots=True, eq=False, repr=False)
class JointWrite:
    """One key's part of a joint write.

    The first key commits it with `_later_writes`. Any other key gives it to `_hand_over`.
    `has_table` is true if this key or an earlier one has a SQL table.

    Attributes:
        refusal: The error of a SQL table that has refused one of the rows.
    """

    _key: StoredKey
    _participant: Participant
    _later_parts: Sequence[Any]
    _later_writes: Sequence[Write | bytes]
    _hand_over: Callable[[Write], None]
    has_table: bool = field(kw_only=True)
    refusal: RowRefused | None = None
    _failed_commits: int = 0
    _is_committed: asyncio.Future[bool] = field(init=False)
    _write: Write = field(init=False)
    _writer: StoreConnection = field(init=False)  # Only the first key has this.
    # What leads to the next event.
    _pending: asyncio.TimerHandle | asyncio.Future[Any] = field(init=False)

    def __post_init__(self) -> None:
        self._is_committed = self._key.states.system.loop.create_future()

    def send(self, write: Write) -> asyncio.Future[bool]:
        """Like `StoreConnection.write`. After False, the write can no longer be applied."""
        states = self._key.states
        context = states.system._context
        self._write = write
        self._participant.take_checkpoint()
        self._is_committed.add_done_callback(self._cancel_pending, context=context)
        if self._participant.is_first:
            joined = tuple(map(joint.unpack_write, self._later_writes))
            writer = self._writer = states.choose_writer(joined)
            self._failed_commits = writer.failed_commits
            applied = self._pending = writer.write(write._replace(joined=joined))
            applied.add_done_callback(self._take_result, context=context)
        else:
            self._pending = states.system.loop.call_later(joint.LOOK_S, self._look, context=context)
            self._hand_over(write)
        return self._is_committed

    def take_news(self, news: TransactionNews) -> None:
        """See `KeyState`."""
        self._participant.take_news(news.attempt, is_committed=news.is_committed)
        self._end_if_over()

    def _cancel_pending(self, _is_committed: object) -> None:
        self._pending.cancel()

    def _take_result(self, applied: asyncio.Future[bool]) -> None:
        if applied.cancelled():  # The host has given the write up, and it may still be applied.
            self._is_committed.cancel()
            return
        error = applied.exception()
        self.refusal = error if isinstance(error, RowRefused) else None
        self._participant.take_result(
            is_applied=error is None and applied.result(),
            is_refused=error is not None,
            is_only_copy=self._failed_commits == self._writer.failed_commits,
        )
        self._end_if_over()
        if not self._is_committed.done():
            self._look()

    def _end_if_over(self) -> None:
        participant = self._participant
        if participant.is_over and not self._is_committed.done():
            self._is_committed.set_result(participant.phase is Phase.COMMITTED)
            announce(self._key, participant, self._later_parts)

    def _look(self) -> None:
        if not self._is_committed.done():
            self._pending = self._key.states.start_task(self._look_until_over())

    async def _look_until_over(self) -> None:
        key = self._key
        participant = self._participant
        connection = key.states.background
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
        self._end_if_over()

    def _fence(self, unchanged: Write) -> asyncio.Future[bool]:
        """It has the version of a command, so that the fill of a SQL table visits the key again."""
        stamp = entity_layouts.make_command_version(unchanged.expected, unchanged.stamp)
        return self._choose_fence_writer().write(unchanged._replace(stamp=stamp))

    def _choose_fence_writer(self) -> StoreConnection:
        """Return the shared connection, unless a key of the transaction has a SQL table.

        While a joint write waits for a row of a table, it keeps this key's head locked. The fence
        then waits too, and would hold up all other writes of its connection.
        """
        states = self._key.states
        later_rows = [joint.unpack_write(write).row for write in self._later_writes]
        if self.has_table or any(later_rows):
            return states.store.open_writer("fences")
        return states.background
