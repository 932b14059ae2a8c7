"""Inspects and ends single connections, and finds out whether the process at the other end runs.

libzmq's thread sends ZMTP pings and replies to them without the GIL. It reports nothing about them
but a timeout, which ends the connection, and only a whole frame resets that timeout. A short
timeout would therefore break a healthy connection during a large frame. So the timeout is long, and
the kernel is asked when the last byte arrived. Only Linux reports that, and only for TCP. Elsewhere
the timeout is short, and an open connection is the sign of life.

libzmq has no call to end a connection. But frames and events carry the file descriptor of their
connection (`zmq.SRCFD`), and libzmq treats a connection that is shut down at the operating system
as ended.
"""

import functools
import math
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import zmq

from holon_transports.endpoints import Endpoint, TcpEndpoint
from holon_transports.zeromq._local_users import connect_to_self, find_peer_user
from holon_transports.zeromq.settings import ZmqSettings

# Three fields of `struct tcp_info`: tcpi_state, tcpi_last_data_recv (ms) and tcpi_bytes_received.
_TCP_INFO = struct.Struct("=B51xI72xQ")
_ESTABLISHED = 1
# The field tcpi_rcv_ooopack, which Linux has since 5.4, and the usual size of what it counts.
_OUT_OF_ORDER = struct.Struct("=224xI")
_SEGMENT_BYTES = 1_400


def credential_of(frame: zmq.Frame) -> str | None:
    """Return the credential of the frame's sender (see `_zap`), or None without keys."""
    return _property(frame, "User-Id") or None


def read_identity(frame: zmq.Frame) -> str:
    """Return the identity of the listener that has sent a frame, or "" if it has none."""
    return _property(frame, "Identity")


def address_of(frame: zmq.Frame) -> str:
    """Return the address of the frame's sender, as text."""
    return _property(frame, "Peer-Address") or "unknown address"


def is_open(descriptor: int, endpoint: str) -> bool:
    """Return whether `descriptor` is a connection that `endpoint` accepted."""
    with _borrow(descriptor) as connection:
        return connection is not None and _is_at(connection, endpoint)


def find_user(descriptor: int) -> int | None:
    """See `find_peer_user`."""
    with _borrow(descriptor) as connection:
        return None if connection is None else find_peer_user(connection)


def hang_up(descriptor: int, endpoint: str) -> None:
    """End the connection that has, or had, this descriptor, if `endpoint` accepted it.

    The descriptor may have been reused since. Only connections of this endpoint are therefore
    ended; at worst another peer is disconnected, and connects again.
    """
    # Closing a copy of a file's descriptor would release the process's POSIX locks on that file.
    if not is_open(descriptor, endpoint):
        return
    with _duplicate(descriptor) as copy, _borrow(copy) as connection:
        if connection is not None and _is_at(connection, endpoint):
            with suppress(OSError):  # The connection may have ended already.
                connection.shutdown(socket.SHUT_RDWR)


@contextmanager
def _duplicate(descriptor: int) -> Iterator[int]:
    """Yield a copy of a descriptor, which libzmq's thread cannot close and reuse meanwhile. If
    there can be no copy, as in a process without a free descriptor, yield the original.
    """
    try:
        copy = socket.dup(descriptor)
    except OSError:
        yield descriptor
        return
    try:
        yield copy
    finally:
        socket.close(copy)


@contextmanager
def _borrow(descriptor: int) -> Iterator[socket.socket | None]:
    """Yield the socket that has a descriptor, or None if there is none. It is left open."""
    try:
        connection = socket.socket(fileno=descriptor)
    except OSError:
        yield None
        return
    try:
        yield connection
    finally:
        connection.detach()


def _is_at(connection: socket.socket, endpoint: str) -> bool:
    try:
        connection.getpeername()
        name = connection.getsockname()
    except OSError:
        return False  # not connected, or not any more
    if isinstance(name, tuple):
        _, port, *_ = name
        return endpoint.startswith("tcp://") and endpoint.endswith(f":{port}")
    return endpoint == f"ipc://{name}"


def _property(frame: zmq.Frame, name: str) -> str:
    try:
        return str(frame.get(name))
    except zmq.ZMQError:
        return ""


class Traffic(NamedTuple):
    """The bytes that a connection has received, and the seconds since the last one.

    Bytes that arrive while TCP waits for a lost segment are counted at once, and again later.
    """

    received_bytes: int
    quiet_s: float


_ENDED = Traffic(0, math.inf)


def is_measured(endpoint: Endpoint) -> bool:
    """Return whether `traffic_of` works for the connections of an endpoint."""
    return isinstance(endpoint, TcpEndpoint) and _kernel_counts_bytes()


def traffic_of(descriptor: int) -> Traffic:
    """Return the traffic of a TCP connection. One that has ended is quiet for ever."""
    with _borrow(descriptor) as connection:
        return _ENDED if connection is None else _read(connection)


def is_unresponsive(descriptor: int, settings: ZmqSettings) -> bool:
    """Return whether a TCP connection is open, and has left a ping without a reply for too long."""
    return settings.probe_s + settings.probe_patience_s < traffic_of(descriptor).quiet_s < math.inf


def _read(connection: socket.socket) -> Traffic:
    if sys.platform != "linux":
        return _ENDED
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _OUT_OF_ORDER.size)
        state, quiet_ms, received_bytes = _TCP_INFO.unpack_from(info)
    except OSError, struct.error:
        return _ENDED
    if len(info) == _OUT_OF_ORDER.size:
        (early_segments,) = _OUT_OF_ORDER.unpack(info)
        received_bytes += _SEGMENT_BYTES * early_segments
    return Traffic(received_bytes, quiet_ms / 1000) if state == _ESTABLISHED else _ENDED


@functools.cache
def _kernel_counts_bytes() -> bool:
    """Return whether `TCP_INFO` reports received bytes. That is tried on a real connection, as
    sandboxes that emulate Linux may leave the fields at zero.
    """
    if sys.platform != "linux":
        return False
    try:
        with connect_to_self() as connection:
            connection.sendall(b"\0")
            connection.recv(1)
            return _read(connection).received_bytes > 0
    except OSError:
        return False
