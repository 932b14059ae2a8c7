"""The entities and dead letters of a store, as JSON data for the page. Without `with_values`, a
message or an event has only the name of its class.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from holon_actors.durable.admin import COUNT_MAX, Plain, dead_letters, entity_queries, json_text
from holon_actors.durable.client import StoreConnection

__all__ = ["entities", "entity", "letters", "types"]

PAGE = 50


async def types(connection: StoreConnection) -> dict[str, Any]:
    """Return the entity types."""
    found = await entity_queries.entity_types(connection, COUNT_MAX)
    return {"types": [asdict(each) for each in found], "count_max": COUNT_MAX}


async def entities(
    connection: StoreConnection, entity_type: str, prefix: str, after: str | None
) -> dict[str, Any]:
    """Return a page of the entities of a type."""
    found = await entity_queries.list_entities(connection, entity_type, prefix, after, PAGE + 1)
    return {
        "entities": [asdict(each) for each in found[:PAGE]],
        "next": found[PAGE - 1].key if len(found) > PAGE else None,
    }


async def entity(
    connection: StoreConnection,
    entity_type: str,
    key: str,
    before: int | None,
    *,
    with_values: bool,
) -> dict[str, Any]:
    """Return an entity, with the events of its history below the number `before`, newest first."""
    found = await entity_queries.describe_entity(connection, entity_type, key)
    last = found.events if before is None else max(min(before - 1, found.events), 0)
    first = max(last - PAGE, 0)
    history = await entity_queries.read_history(connection, entity_type, key, first, last - first)
    return {
        "exists": found.exists,
        "version": found.version,
        "state": json_text(found.state) if with_values and found.version else None,
        "owner": found.owner and asdict(found.owner),
        "failure": found.failure and asdict(found.failure),
        "reminders": [
            {"name": each.name, "due": each.due, "every": each.every}
            | _message(each.message, with_values)
            for each in found.reminders
        ],
        "waiting": found.waiting,
        "messages": [
            {"sent_at": each.sent_at, "sender": each.sender} | _message(each.message, with_values)
            for each in found.messages
        ],
        "events": found.events,
        "history": [
            {"number": each.number} | _message(Plain(each.type, each.value), with_values)
            for each in reversed(history)
        ],
        "next": first + 1 if first else None,
    }


async def letters(
    connection: StoreConnection, after: str | None, *, with_values: bool
) -> dict[str, Any]:
    """Return a page of the dead letters, oldest first."""
    found = await dead_letters.list_dead_letters(connection, PAGE + 1, after)
    copied = ("id", "time", "type", "key", "kind", "attempts", "error", "traceback", "job", "flow")
    return {
        "letters": [
            {name: getattr(each, name) for name in copied} | _message(each.message, with_values)
            for each in found[:PAGE]
        ],
        "next": found[PAGE - 1].id if len(found) > PAGE else None,
    }


def _message(message: Plain, with_values: bool) -> dict[str, Any]:
    return {"class": message.type, "value": json_text(message.value) if with_values else None}
