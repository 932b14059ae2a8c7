"""Reads and changes which flows are suspended. Engines follow that in `claiming.capacity`."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import keys, pack, unpack
from holon_actors.storage.store import ABSENT, Row, Write

__all__ = ["set_suspended", "suspended_flows"]


def suspended_flows(rows: Sequence[Row]) -> list[str]:
    """Return the names in the rows under `keys.SUSPENDED`, sorted."""
    return sorted(unpack(row.value)[0] for row in rows)


async def set_suspended(connection: StoreConnection, flow: str, *, is_suspended: bool) -> bool:
    """Suspend a flow, or end that. Returns False if it was in that state already."""
    key = keys.SUSPENDED + keys.text(flow)
    has_tried = False
    while True:
        (row,) = await connection.get([key])
        if (row is not None) == is_suspended:
            return has_tried
        has_tried = True
        version = connection.new_row_version()
        expected, value = (ABSENT, pack(flow)) if row is None else (row.stamp, None)
        if await connection.write(Write(key, expected, version, value)):
            return True
