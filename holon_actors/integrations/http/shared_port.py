"""The HTTP server in each process of `holon serve --processes`.

Another process owns the port and accepts the connections, which this server then *adopts*. Before
its process is replaced, the server *retires*: it moves its clients to the other processes without
losing a request.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from holon_actors.integrations.http.server import HttpServer

if TYPE_CHECKING:
    from holon_actors.integrations.http.listener import Listener


# A retiring server waits this long before it closes idle connections, because a request that is
# sent just then would be lost. A client that sends one meanwhile is told in the response to
# reconnect.
_IDLE_S = 2.0
_CHECK_S = 0.02


class SharedPortHttpServer(HttpServer):
    """An `HttpServer` without a port. The function `metrics` returns those of all processes."""

    def __init__(self, *, metrics: Callable[[], Awaitable[str]], **options: Any) -> None:
        super().__init__(**options)
        self._all_metrics = metrics

    async def _bind(self, listener: Listener) -> None:
        """Listen nowhere."""

    async def _metrics_page(self) -> str:
        return await self._all_metrics()

    async def adopt(self, connection: socket.socket) -> None:
        """Serve a connection that another process has accepted."""
        if self._listener is None:
            connection.close()
        else:
            await self._listener.adopt(connection)

    async def retire(self, timeout: float) -> None:
        """Close each connection after its next response. Returns when all are closed or idle."""
        assert self._listener is not None
        assert self._shell is not None
        assert self._transfers is not None
        server = self._listener.server
        clock = asyncio.get_running_loop().time
        self._closes_connections = True
        self._drain_delay_s = 0.0
        self._close_job_streams()
        started = clock()
        while server.connections and clock() < started + timeout:
            if clock() > started + _IDLE_S and not self._shell.in_flight:
                self._transfers.close_idle_connections()
                return
            await asyncio.sleep(_CHECK_S)
