"""Keeps an attempt of a step with `transaction=` from committing.

The attempt writes its result into a row, the *receipt*, and commits only if that row still has the
*stamp*, or version, that the attempt was given. To *fence* the attempt is to change that stamp. See
`host/receipts.py` for the rest.
"""

import asyncio

from holon_actors.persistence.connection import POLL_S, StoreConnection
from holon_actors.storage.store import Write
from holon_actors.util.backoff import backoff_s


async def fence_receipt(connection: StoreConnection, key: bytes, stamp: int | None = None) -> bytes:
    """Fence the attempt that has `stamp`, or by default any attempt.

    Returns the serialized result if an attempt has committed, and otherwise no bytes. A commit in
    flight locks the row, so this waits for its end.
    """
    failures = 0
    while True:
        (row,) = await connection.get([key])
        if row is None:
            return b""
        if row.value or stamp not in (None, row.stamp):
            return row.value
        new_stamp = connection.new_row_version()
        if await connection.write(Write(key, row.stamp, new_stamp, b"", requires=(key,))):
            return b""
        failures += 1
        await asyncio.sleep(backoff_s(failures, 0.005, POLL_S, "exponential"))
