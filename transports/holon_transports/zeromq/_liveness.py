"""Tells whether the process at the other end of a connection runs, though it sends no frames.

libzmq's thread sends ZMTP pings and answers them without the GIL. It reports nothing about them but
a timeout, which ends the connection, and only a whole frame resets that timeout. A short timeout
would therefore break a healthy connection during a large frame. So the timeout is long, and the
kernel is asked when the last byte arrived. Only Linux tells that, and only for TCP. Elsewhere the
timeout is short, and an open connection is the sign of life.
"""

from __future__ import annotations

import functools
import math
import socket
import struct
import sys
from typing import NamedTuple

from holon_transports.endpoints import Endpoint, TcpEndpoint
from holon_transports.zeromq._connection import duplicate

__all__ = ["Traffic", "is_measured", "traffic_of"]

# Of `struct tcp_info`: tcpi_state, tcpi_last_data_recv (ms), and tcpi_bytes_received.
_TCP_INFO = struct.Struct("=B51xI72xQ")
_ESTABLISHED = 1


class Traffic(NamedTuple):
    """The bytes that a connection has received, and the seconds since the last one."""

    received_bytes: int
    quiet_s: float


_ENDED = Traffic(0, math.inf)


def is_measured(endpoint: Endpoint) -> bool:
    """Return whether `traffic_of` works for the connections of an endpoint."""
    return isinstance(endpoint, TcpEndpoint) and _kernel_counts_bytes()


def traffic_of(descriptor: int) -> Traffic:
    """Return the traffic of a TCP connection. One that has ended is quiet for ever."""
    with duplicate(descriptor) as connection:
        return _ENDED if connection is None else _read(connection)


def _read(connection: socket.socket) -> Traffic:
    if sys.platform != "linux":
        return _ENDED
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        state, quiet_ms, received_bytes = _TCP_INFO.unpack(info)
    except (OSError, struct.error):
        return _ENDED
    return Traffic(received_bytes, quiet_ms / 1000) if state == _ESTABLISHED else _ENDED


@functools.cache
def _kernel_counts_bytes() -> bool:
    """Try it on a connection: sandboxes that emulate Linux may leave the fields at zero."""
    if sys.platform != "linux":
        return False
    try:
        with socket.socket() as connection:
            connection.settimeout(1.0)
            connection.bind(("127.0.0.1", 0))
            connection.connect(connection.getsockname())  # TCP lets a socket connect to itself
            connection.sendall(b"\0")
            connection.recv(1)
            return _read(connection).received_bytes > 0
    except OSError:
        return False
