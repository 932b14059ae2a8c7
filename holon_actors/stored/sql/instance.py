"""Runs the handlers of a class with a table, and acts on the rows that the table refuses.

A refused write stores nothing, so its key loads again. `RowRefused` is a final answer, which only
the message may get that has caused it. So under a constraint each message waits for its own write,
and the next one stays in the mailbox meanwhile. That also holds with `save_every`, as a refusal
would otherwise drop the confirmed changes of a whole interval.
"""

from __future__ import annotations

import logging
from collections.abc import Coroutine
from contextlib import suppress
from inspect import isawaitable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.errors import HolonError, RowRefused
from holon_actors.storage.store import Layout
from holon_actors.stored.core.writes import StoredState
from holon_actors.stored.sql.key_row import KeyRow, Refusal
from holon_actors.stored.turns.instance import Instance

if TYPE_CHECKING:
    from holon_actors.stored.sql.columns import Columns
    from holon_actors.stored.states.recorder import Recorder
    from holon_actors.stored.writes.key_state import StoredKey

_REFUSALS_MAX = 10_000  # So many keys are remembered that have not been loaded again.

_logger = logging.getLogger("holon_actors.durable")


class TableInstance(Instance):
    """An actor object whose key has a row."""

    __slots__ = ()

    @property
    def _row(self) -> KeyRow:
        assert self._writes.row is not None
        return self._writes.row

    def handle(self, handler: Handler, message: Any, sender: Any) -> Any:
        """See `Instance`."""
        row = self._row
        if self.transactions.saves_behind and row.needs_own_writes:
            self.transactions.stop_saving_behind()
            return self._handle_after_write(handler, message, sender)
        row.count_message(is_saved=self._writes.is_saved)
        result = Instance.handle(self, handler, message, sender)
        return self._finish_with_write(result) if row.needs_own_writes else result

    async def _finish_with_write(self, result: Any) -> Any:
        result = await result if isawaitable(result) else result
        await self.wait_for_constraints()
        return result

    async def wait_for_constraints(self) -> None:
        """See `Instance`."""
        if self._row.needs_own_writes:
            with suppress(HolonError):  # The outputs of the message get it.
                await self.wait_for_earlier_turns(is_reply=False)

    async def run_steps(
        self, message: Any, work: Coroutine[Any, Any, Any], *, is_stream: bool
    ) -> Any:
        """See `StateGuard`."""
        row = self._row
        row.count_open_calls(not is_stream)
        try:
            return await Instance.run_steps(self, message, work, is_stream=is_stream)
        finally:
            row.count_open_calls(-(not is_stream))

    def write(self) -> None:
        """See `Shell`."""
        self._row.count_checkpoint()
        self.key.write()

    def erase(self) -> None:
        """See `Shell`."""
        self._row.note_delete()
        Instance.erase(self)


class TableRows:
    """Gives the keys of one host their rows, and remembers their refusals between two loads."""

    make_instance = TableInstance

    def __init__(self, columns: Columns) -> None:
        self.columns = columns
        # What the host knows of its table at present.
        self.layout: Layout | None = None  # This is None while no rows are written.
        self.is_filling = self.has_constraints = False
        self._refusals: dict[str, Refusal] = {}

    def follow_table(
        self, layout: Layout | None, *, is_filling: bool, has_constraints: bool
    ) -> None:
        """Note what the host has found out about its table."""
        self.layout = layout
        self.is_filling = is_filling
        self.has_constraints = has_constraints

    def open_row(self, key: StoredKey, loaded: Recorder, stored: StoredState) -> KeyRow:
        """Return the row of a key that has just been loaded. Raises `CodecError` for its name."""
        values = loaded.row
        if not stored.version:
            if values is None:
                self.columns.encode(key.name.key, loaded.state)
            values = None
        elif values is not None:
            values = self.columns.omit_generated(values, key.name, stored)
        row = KeyRow(
            self,
            key.name.key,
            values,
            has_state=stored.version > 0,
            is_certain=loaded.data is stored.data,
            refusal=self._refusals.pop(key.name.key, None),
        )
        row.stage(loaded.row)
        return row

    def note_refusal(self, key: StoredKey, error: RowRefused, *, is_sure: bool) -> BaseException:
        """Note that a key's write was refused, and return the error for its outputs.

        `is_sure` is False if an attempt of the write has failed, and so may yet be applied.
        """
        writes = key.writes
        assert writes.row is not None
        saves_behind = key.states.interval.exists
        is_alone = is_sure and writes.row.has_one_message(saves_behind=saves_behind)
        notes = writes.rows.sent_notes
        works = [] if notes is None else [work.key for work in notes.ended]
        turn = None if key.instance is None else key.instance.work_turn
        if not works and turn is not None:
            works.append(turn.work.key)
        work_key = works[0] if is_alone and len(works) == 1 else None
        self._refusals[key.name.key] = Refusal(error, work_key)
        if len(self._refusals) > _REFUSALS_MAX:
            del self._refusals[next(iter(self._refusals))]
        is_answer = is_alone and not works
        is_reported = work_key is not None or (is_answer and writes.count_outputs() > 0)
        if not is_reported:
            _logger.error("%s drops its unsaved changes, and loads again: %s", key.address, error)
        return error if is_answer else ActorStopped(key.address, "restarted", error)
