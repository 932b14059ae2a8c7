"""The dead letters of the entities in a store, for `holon dlq`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holon_actors.cli.store_client import client_at
from holon_actors.durable.admin import DeadLetterInfo, dead_letters
from holon_actors.integrations.consuming.letters import LetterNotFound

__all__ = ["stored_letters"]

_CONNECT_S = 5.0


async def stored_letters(
    address: str, action: str | None, ids: Sequence[str], limit: int | None
) -> list[dict[str, Any]]:
    """Return the letters with some ids, or all, as JSON data. With the `action` "replay" or "drop",
    return those to which it was applied. Raises `LetterNotFound` and `StoreUnavailable`.
    """
    async with client_at(address, _CONNECT_S) as engine:
        connection = engine._jobs.connection
        found = [] if ids else await dead_letters.list_dead_letters(connection, limit)
        for letter_id in dict.fromkeys(ids):
            if (letter := await dead_letters.find_dead_letter(connection, letter_id)) is None:
                raise LetterNotFound(f"dead letter {letter_id!r} was not found in this store")
            found.append(letter)
        found = found[:limit]
        if action is not None:
            act = (
                dead_letters.delete_dead_letters
                if action == "drop"
                else dead_letters.replay_dead_letters
            )
            done = set(await act(connection, [each.id for each in found]))
            found = [each for each in found if each.id in done]
    return [_described(each) for each in found]


def _described(letter: DeadLetterInfo) -> dict[str, Any]:
    return {
        "id": letter.id,
        "time": letter.time,
        "type": letter.type,
        "key": letter.key,
        "kind": letter.kind,
        "error": letter.error,
        "attempts": letter.attempts,
        "sender": letter.sender and letter.sender._asdict(),
        "job": letter.job,
        "flow": letter.flow,
        "value": letter.message.json,
        "stack": letter.traceback,
    }
