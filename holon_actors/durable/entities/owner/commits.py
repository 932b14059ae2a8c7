"""Commits the turns of one activation, and holds their replies back until they may be sent.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all. An
*activation* is one period in which a host owns the entity and has it in memory. It is *fenced* once
it finds that another activation has written the entity's row, and then writes nothing more.

One operation is in flight at a time, for all turns that finished before it started: a write if they
have changed something, and else a read of the entity's row. Either shows that the activation still
owned the entity after those turns, so no reply is stale.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextvars import Context
from typing import Any, Protocol

from holon_actors.durable.connection import SharedReads, StoreConnection
from holon_actors.durable.entities.erasure import Erasure
from holon_actors.durable.entities.owner.write_buffer import WriteBuffer
from holon_actors.durable.rows import keys
from holon_actors.storage.store import Row

# The argument is False if another activation owns the entity.
Callback = Callable[[bool], None]


class CommitHost(Protocol):
    """What the commits of all activations share."""

    connection: StoreConnection
    reads: SharedReads
    erasure: Erasure
    context: Context

    def call_soon(self, callback: Callable[[], None]) -> None:
        """Call back in the next iteration of the event loop."""

    def note_write(self, buffer: WriteBuffer) -> None:
        """Act on the messages, jobs and reminders of a committed write."""


class Commits:
    """The writes of one activation. `on_fenced` is called when it has lost the entity."""

    def __init__(
        self, host: CommitHost, buffer: WriteBuffer, on_fenced: Callable[[], None]
    ) -> None:
        self.is_fenced = False
        self._host = host
        self._buffer = buffer
        self._on_fenced = on_fenced
        # The callbacks that wait for the next operation.
        self._next: list[Callback] = []
        # The callbacks that wait for the operation in flight, or None if there is no operation.
        self._in_flight: list[Callback] | None = None
        self._is_writing = False  # whether the operation in flight is a write
        self._erasing: asyncio.Future[None] | None = None  # The next write waits for this.
        self._is_scheduled = False  # whether a call of `_flush` is pending

    @property
    def is_durable(self) -> bool:
        """True if all changes so far are committed."""
        return not (self._is_writing or self._buffer.is_changed)

    def after_commit(self, callback: Callback) -> None:
        """Call back when all turns so far are durable, and the ownership is confirmed."""
        if self.is_fenced:
            callback(False)
            return
        self._next.append(callback)
        self.flush_soon()

    async def durable(self) -> bool:
        """Wait until all changes so far are committed. Returns False if they never will be."""
        if self.is_fenced or self.is_durable:
            return not self.is_fenced
        future: asyncio.Future[bool] = self._host.connection.loop.create_future()

        def resolve(is_owner: bool) -> None:
            if not future.done():
                future.set_result(is_owner)

        if self._in_flight is not None and not self._buffer.is_changed:
            self._in_flight.append(resolve)
        else:
            self.after_commit(resolve)
        return await future

    def flush_soon(self) -> None:
        """Commit when the turns that are ready now have run."""
        if not self._is_scheduled and self._in_flight is None:
            self._is_scheduled = True
            self._host.call_soon(self._flush)

    def confirm(self, heads: Sequence[Row]) -> bool:
        """Return whether a read of the entity's row shows the last write, and fence if not."""
        if not any(row.stamp == self._buffer.row_version for row in heads):
            self.fence()
        return not self.is_fenced

    def fence(self) -> None:
        """Write nothing any more, and notify all waiters."""
        if not self.is_fenced:
            self.is_fenced = True
            waiting = [*(self._in_flight or ()), *self._next]
            self._in_flight = None
            self._next = []
            if self._erasing is not None:
                self._erasing.cancel()
            self._on_fenced()
            for callback in waiting:
                callback(False)

    def _flush(self) -> None:
        """Start the next operation, if one is needed and none is in flight."""
        self._is_scheduled = False
        buffer = self._buffer
        host = self._host
        has_work = self._next or buffer.is_changed
        if self.is_fenced or self._in_flight is not None or not has_work:
            return
        if buffer.must_erase:
            if self._erasing is None:
                self._erasing = host.erasure.erase(buffer.name)
                self._erasing.add_done_callback(self._end_erasure, context=host.context)
            return
        self._in_flight = self._next
        self._next = []
        self._is_writing = buffer.is_changed
        operation: asyncio.Future[Any]
        if self._is_writing:
            operation = host.connection.write(buffer.write())
        else:
            operation = host.reads.read(keys.only(buffer.name.head))
        operation.add_done_callback(self._finished, context=host.context)

    def _end_erasure(self, _erased: object) -> None:
        self._erasing = None
        self._buffer.must_erase = False
        self._flush()

    def _finished(self, operation: asyncio.Future[Any]) -> None:
        """Call the callbacks of an operation that has ended, or fence if the entity is lost."""
        if self.is_fenced:
            return
        buffer = self._buffer
        if operation.cancelled():
            is_owner = False
        elif self._is_writing:
            is_owner = operation.result()
        else:
            is_owner = self.confirm(operation.result().rows[0])
        if not is_owner:
            self.fence()
            return
        was_writing = self._is_writing
        callbacks = self._in_flight or []
        self._in_flight = None
        self._is_writing = False
        if was_writing:
            self._host.note_write(buffer)
        for callback in callbacks:
            callback(True)
        if self._next or buffer.is_changed:
            self._flush()
