"""The names of the flows that take secrets, for tools that do not have the flows.

A job that is submitted by name is stored as it was given, so its secrets are plain strings. Engines
record which flows take secrets, and tools show no such input of those.
"""

from __future__ import annotations

from collections.abc import Collection

from holon_actors.durable.admin.plain_values import Plain, plain_of
from holon_actors.durable.codec import values
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import keys
from holon_actors.flows.secret_input import takes_secrets
from holon_actors.storage.store import ABSENT, Write
from holon_actors.util.secret_types import MASK

__all__ = ["read_secret_flows", "record_secret_flows", "shown_input"]

_PREFIX = b"vs"  # see `keys`


async def record_secret_flows(connection: StoreConnection, registry: Registry) -> None:
    """Add a row for each flow that takes secrets. It stays, as jobs outlive engines."""
    flows = [(each.name, each.flow) for each in registry.catalog]
    flows += [(name, each) for name, named in registry.imported.items() for each in named.values()]
    for name in [name for name, flow in flows if takes_secrets(flow)]:
        key, version = _PREFIX + keys.text(name), connection.new_row_version()
        async with connection.time_limit():
            await connection.write_now(Write(key, ABSENT, version, name.encode()))


async def read_secret_flows(connection: StoreConnection) -> frozenset[str]:
    """Return the names of the flows that take secrets."""
    (rows,) = (await connection.read([keys.under(_PREFIX)])).rows
    return frozenset(row.value.decode() for row in rows)


def shown_input(data: bytes, flow: str, secret_flows: Collection[str]) -> Plain:
    """Return the stored input of a job, or a mask if it may have a secret."""
    return (
        Plain(None, MASK)
        if flow in secret_flows and not values.is_validated(data)
        else plain_of(data)
    )
