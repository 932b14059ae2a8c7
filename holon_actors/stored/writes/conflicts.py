"""Finds out who has come before a key's rejected write, and whether the key keeps its changes.

It does if that was an entity that has changed nothing, or an operator's command. `core.writes` and
`core.commands` decide that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.errors import ConfigError
from holon_actors.stored.core import commands
from holon_actors.stored.writes.loading import read_keys

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey


async def plan_write_again(key: StoredKey, expected: int, *, is_sure: bool) -> bool:
    """Make the changes of a rejected write a part of the next one. Return False if they are lost.

    The write has expected the row version `expected`. `is_sure` is False if one of its attempts has
    failed, and so may have been applied and then overwritten.
    """
    connection = key.states.background
    writes = key.writes
    if writes.rows.inbox is not None:
        writes.rows.inbox.pause()
    try:
        (read,) = await read_keys(connection, [key.name])
        stored_rows, stored_state = read.decode(key.name, connection)
    except ConfigError:  # A row is damaged, which the next load reports.
        return False
    if is_sure and writes.repeat_on(stored_rows, stored_state):
        return True
    rows = writes.rows
    if not writes.is_based_on(stored_state):
        return False
    if not commands.has_only_met_commands(rows, expected, stored_rows, is_sure=is_sure):
        return False

    if rows.inbox is not None:
        rows.inbox.pause()  # The key may have opened its inbox during the read.
    message_keys = commands.list_read_messages(rows)
    messages = await connection.get(message_keys)
    dropped = {row_key for row_key, row in zip(message_keys, messages, strict=True) if row is None}
    turn = None if key.instance is None else key.instance.work_turn
    running = None if turn is None else turn.work
    saves_behind = key.states.interval.exists
    if not commands.take_over_drops(rows, stored_rows, dropped, running, saves_behind=saves_behind):
        return False
    writes.note_taken_back()
    return True
