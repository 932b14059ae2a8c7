"""What the parts of a host need to read their store, and to plan their own calls."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import NamedTuple

from holon_actors.persistence.connection import SharedReads, StoreConnection

STORE_WAIT_S = 5.0  # An actor's other messages wait this long at most for a read or a write.


class StoreAccess(NamedTuple):
    """The store and the event loop of one host."""

    connection: StoreConnection
    reads: SharedReads  # The reads of one iteration of the event loop share a statement.
    clock: Callable[[], float]  # This is the host's own clock, and not that of the store.
    loop: asyncio.AbstractEventLoop
    context: Context  # A callback runs in this, so that it belongs to no actor and no trace.
