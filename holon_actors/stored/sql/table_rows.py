"""Gives the keys of one host their rows, and carries a refusal over to a key's next load."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

from holon_transports.errors import CodecError

from holon_actors.errors import RowRefused
from holon_actors.storage.sql_tables import FILLING
from holon_actors.storage.store import Layout
from holon_actors.stored.core.key_row import KeyRow, PastRefusals, Values
from holon_actors.stored.core.start_loops import StartLoop
from holon_actors.stored.core.suspects import Suspects
from holon_actors.stored.core.writes import StoredState
from holon_actors.stored.sql import refusals

if TYPE_CHECKING:
    from holon_actors.stored.actor import StoredActor
    from holon_actors.stored.sql.columns import Columns
    from holon_actors.stored.sql.user_tables import UserTables
    from holon_actors.stored.turns.instance import Instance
    from holon_actors.stored.writes.key_state import StoredKey
    from holon_actors.stored.writes.recorder import Recorder

# So many keys are remembered that have not been loaded again. A forgotten one only repeats its
# messages as new ones.
_REFUSED_KEYS_MAX = 10_000
# An index entry takes up to 2,704 bytes. A character of text or of JSON may become four of them.
_SHORT_ENTRY_CHARACTERS = 500
_LONG_TYPES = ("text", "jsonb", "numeric")


class TableRows:
    """What one host knows of the tables of a class."""

    def __init__(
        self,
        columns: Columns,
        user_tables: UserTables | None,
        instance_class: Callable[[StoredActor[Any], StoredKey, Recorder, TableRows], Instance],
    ) -> None:
        self.columns = columns
        self.user_tables = user_tables
        self._instance_class = instance_class
        # What the host knows of its table at present.
        self.layout: Layout | None = None  # This is None while no rows are written.
        self.is_filling = self.has_constraints = False
        # The positions in a row of the values that can make an index entry too large.
        self.limited_positions: tuple[int, ...] = ()
        self._past_by_key: dict[str, PastRefusals] = {}

    def follow_table(
        self,
        layout: Layout | None,
        *,
        is_filling: bool,
        has_constraints: bool,
        limited_columns: Collection[str],
    ) -> None:
        """Note what the host has found out about its table."""
        self.layout = layout
        self.is_filling = is_filling
        self.has_constraints = has_constraints
        limited_names = {name.removeprefix(FILLING) for name in limited_columns}
        self.limited_positions = tuple(
            position
            for position, (name, sql_type) in enumerate(self.columns.types)
            if name in limited_names and sql_type in _LONG_TYPES
        )

    def has_long_entry(self, key: str, state: Any, before: Values | None) -> bool:
        """Return whether a state changes indexed values of a row, so that they may be too large."""
        try:
            values = self.columns.encode(key, state)
        except CodecError:  # The checkpoint raises this again, which fails only its handler.
            return False
        positions = self.limited_positions
        indexed = [values[position] for position in positions]
        length = len(key) + sum(len(value) for value in indexed if isinstance(value, str))
        if length <= _SHORT_ENTRY_CHARACTERS:
            return False
        return before is None or indexed != [before[position] for position in positions]

    def open_row(
        self,
        key: StoredKey,
        loaded: Recorder,
        stored: StoredState,
        row_version: int,
        *,
        is_default: bool,
    ) -> KeyRow:
        """Return the row of a key that has just been loaded.

        Raises `CodecError` for its name, and `ConfigError` while it rests: see `core.start_loops`.
        """
        past = self._past_by_key.get(key.name.key)
        if past is not None:
            refusals.begin_next_load(key, past, row_version)
            del self._past_by_key[key.name.key]
        values = loaded.row
        if is_default:
            if values is None:
                self.columns.encode(key.name.key, loaded.state)  # This checks the key's name.
            values = None
        elif values is not None:
            values = self.columns.omit_generated(values, key.name, stored)
        row = KeyRow(
            self,
            key.name.key,
            values,
            has_state=not is_default,
            is_certain=loaded.data is stored.data,  # The load has not converted the state.
            past=past,
        )
        row.stage(loaded.row)  # The key's next write of its state has these values.
        return row

    def make_instance(
        self, actor: StoredActor[Any], key: StoredKey, recorder: Recorder
    ) -> Instance:
        """Return what runs the handlers of an actor object whose key has a row."""
        return self._instance_class(actor, key, recorder, self)

    def note_refusal(self, key: StoredKey, error: RowRefused, *, is_sure: bool) -> BaseException:
        """Act on the refusal of a key's write, and return the error with which the key closes.

        `is_sure` is False if an attempt of the write has failed, and so may yet be applied.
        """
        row = key.writes.row
        assert row is not None
        past = row.past or PastRefusals(Suspects(), StartLoop())
        self._past_by_key[key.name.key] = past
        if len(self._past_by_key) > _REFUSED_KEYS_MAX:
            del self._past_by_key[next(iter(self._past_by_key))]
        return refusals.settle_refusal(key, row, past, error, is_sure=is_sure)
