"""Reads the rows that the stored states of a class should have, without starting an actor."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import NamedTuple

from holon_transports.errors import CodecError

from holon_actors.actors.keyed.addresses import is_valid_key
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.errors import StateUnreadable
from holon_actors.persistence.rows import EntityHead, Name, entity_layouts
from holon_actors.storage.store import Row
from holon_actors.stored.core.writes import StoredState
from holon_actors.stored.sql.columns import Columns
from holon_actors.stored.sql.key_row import Values
from holon_actors.stored.states.baseline import Baseline
from holon_actors.stored.states.codec import StateCodec
from holon_actors.stored.states.table_reading import add_large_states, read_whole_state

PAGE_KEYS = 250  # The write of an ask may have to wait for the commit of so many rows.
_SLICE_S = 0.001  # An ask needs dozens of turns, and may wait for so much decoding before each.


class StoredRow(NamedTuple):
    """The row of a key, as of its `head` or later. With an `error`, it has no values."""

    key: str
    head: Row
    values: Values = ()
    error: StateUnreadable | CodecError | None = None


class StoredRows:
    """Reads the states of one class, page by page."""

    def __init__(
        self, connection: StoreConnection, codec: StateCodec, baseline: Baseline, columns: Columns
    ) -> None:
        self.connection = connection
        self.columns = columns
        self._codec = codec
        self._baseline = baseline

    async def read_pages(self, after: str | None) -> AsyncGenerator[Sequence[Row]]:
        """Yield the heads behind that of a key."""
        heads = entity_layouts.select_heads(self._codec.name, "", after)
        async for page in self.connection.scan(heads, PAGE_KEYS):
            yield page

    async def read_heads(self, keys: Sequence[str]) -> list[Row]:
        """Return the heads of those keys that have one."""
        rows = await self.connection.get([Name(self._codec.name, key).head for key in keys])
        return [row for row in rows if row is not None]

    async def make_rows(self, head_rows: Sequence[Row]) -> list[StoredRow]:
        """Return the rows of those keys that have a state."""
        heads = [EntityHead.of(row.value) for row in head_rows]
        rows_by_key = {head.key: row for head, row in zip(heads, head_rows, strict=True)}
        clock = self.connection.local_time
        slice_ends_at = clock() + _SLICE_S
        rows = []
        with_state = [head for head in heads if head.version]
        async with aclosing(add_large_states(self.connection, with_state)) as whole_heads:
            async for head in whole_heads:
                row = StoredRow(head.key, rows_by_key[head.key])
                try:
                    values = await self._read_values(head)
                except (StateUnreadable, CodecError) as error:
                    rows.append(row._replace(error=error))
                else:
                    if values is not None:
                        rows.append(StoredRow(row.key, row.head, values))
                if clock() > slice_ends_at:
                    await asyncio.sleep(0)
                    slice_ends_at = clock() + _SLICE_S
        return rows

    async def _read_values(self, head: EntityHead) -> Values | None:
        if not is_valid_key(head.key):  # Early releases have accepted such keys.
            raise CodecError("its name has half a surrogate pair, which no database takes")
        name = Name(head.type, head.key)
        whole = await read_whole_state(self.connection, name, head.version, head.state)
        if not whole.version:
            return None
        baseline = self._baseline.names
        state, _ = self._codec.load(
            name, whole.data, whole.version, baseline=baseline, open_dict=whole.open_dict
        )
        values = self.columns.encode(head.key, state)
        return self.columns.omit_generated(values, name, StoredState(whole.version, whole.data))
