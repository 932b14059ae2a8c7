"""Closes the connections of a drained server without dropping a request.

A client cannot retry a request that was on its way as its connection closed. It can retry after a
503, and after a refused connection. So a server that stops gives each open connection a moment for
one more request, whose 503 also ends that connection.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from holon_actors.util.tcp import HANDSHAKE_S

if TYPE_CHECKING:
    from aiohttp import web

    from holon_actors.integrations.http.listener import Listener

_WAIT_MAX_S = 0.35  # for all of this
_LISTEN_MAX_S = 0.2
_QUIET_S = 0.05  # The port closes after this long without a request.
_CONNECTIONS_CHECK_S = 0.005


async def release_connections(listener: Listener) -> None:
    """Stop listening, and wait briefly until the clients have left."""
    server = listener.server
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _WAIT_MAX_S

    if listener.is_closed:
        deadline -= HANDSHAKE_S  # The clients have had this time while the port closed.
    else:
        # A pool replaces the connections that a 503 has ended. Closing the port just then would
        # reset those that the kernel has accepted, but this process has not.
        with suppress(TimeoutError):
            async with asyncio.timeout(_LISTEN_MAX_S):
                await _wait_until_quiet(server)
        listener.close()

    while loop.time() < deadline:
        # The pause comes first, as a connection that was just accepted is not listed yet.
        await asyncio.sleep(_CONNECTIONS_CHECK_S)
        if not server.connections:
            return


async def _wait_until_quiet(server: web.Server) -> None:
    requests_before = None
    while server.requests_count != requests_before:
        requests_before = server.requests_count
        await asyncio.sleep(_QUIET_S)
