"""A gRPC server in one of several processes, which all listen on one port.

Before its process is replaced, a server *retires*: it moves its clients to the other processes
without losing a call. `grpc.aio` can stop listening only by stopping the whole server, which
cancels the calls that have arrived but not started. So a retiring server closes its listening
sockets itself. It then waits until its connections have reached their maximum age, at which gRPC
asks their clients to reconnect.
"""

import asyncio
import os
import socket
from typing import Any

import psutil

from holon_actors.integrations.grpc.server import GrpcServer, KeepAlive
from holon_actors.typed_values.units import parse_duration

# The default age limit of connections, which also spreads clients over new processes.
CONNECTION_AGE_S = 10.0
_JITTER = 1.1  # gRPC adds up to a tenth to the age
_RECONNECT_S = 2.0  # the time for a client to learn that its connection has ended
_CHECK_S = 0.2


class SharedPortGrpcServer(GrpcServer):
    """The kernel spreads new connections over the processes."""

    _shares_port = True

    def __init__(self, *, keepalive: KeepAlive, **options: Any) -> None:
        assert keepalive.max_connection_age is not None
        super().__init__(keepalive=keepalive, **options)
        self._age_s = parse_duration(keepalive.max_connection_age)

    async def retire(self, timeout: float) -> None:
        """Stop listening, and serve until all clients have been asked to reconnect."""
        self._drain_delay_s = 0.0
        for descriptor in self._sockets(psutil.CONN_LISTEN):
            # gRPC goes on using the descriptor, so an unused socket takes its place.
            with socket.create_server(("127.0.0.1", 0)) as unused:
                unused.setblocking(False)
                os.dup2(unused.fileno(), descriptor, inheritable=False)
        clock = asyncio.get_running_loop().time
        ends = clock() + min(timeout, self._age_s * _JITTER + _RECONNECT_S)
        while clock() < ends and self._sockets(psutil.CONN_ESTABLISHED):  # noqa: ASYNC110
            await asyncio.sleep(_CHECK_S)

    def _sockets(self, status: str) -> list[int]:
        """Return the descriptors of this process's sockets on the server's port in a TCP state."""
        process: Any = psutil.Process()
        # Older versions of psutil have this method under another name.
        list_connections = getattr(process, "net_connections", None) or process.connections
        return [
            connection.fd
            for connection in list_connections("tcp")
            if connection.status == status and connection.laddr.port == self.port
        ]
