"""Finds out which user of this machine owns the other end of a TCP connection.

Only Linux reports that. Its interface `sock_diag` finds one socket at a cost that does not grow
with their number, unlike the tables in `/proc/net`, so the event loop can ask it. See sock_diag(7).
"""

import functools
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_REQUEST_FLAG = 1
_ESTABLISHED = 1
_ALL_BITS = 0xFFFFFFFF  # This stands for all states, and for any cookie.
_HEADER = struct.Struct("=IHH8x")  # `nlmsghdr`: length, type and flags
_REQUEST = struct.Struct("=BB2xI")  # `inet_diag_req_v2`: family, protocol and states
_SOCKET_ID = struct.Struct("!HH16s16s4xII")  # `inet_diag_sockid`: ports, addresses and cookie
_REPLY = struct.Struct("=xB62xI")  # `inet_diag_msg`: state and user


def find_peer_user(connection: socket.socket) -> int | None:
    """Return the user id of a connection's other end, or None if that is not established here.

    A socket that has been closed may show root as its user, so it does not count.
    """
    try:
        return _ask_kernel(connection.family, connection.getpeername(), connection.getsockname())
    except OSError:
        return None


@functools.cache
def are_users_known() -> bool:
    """Return whether `find_peer_user` works. That is tried, as sandboxes may lack the interface."""
    if sys.platform != "linux":
        return False
    try:
        with connect_to_self() as connection:
            return find_peer_user(connection) is not None
    except OSError:
        return False


@contextmanager
def connect_to_self() -> Iterator[socket.socket]:
    """Yield a TCP connection whose two ends are one socket, to try what the kernel reports."""
    with socket.socket() as connection:
        connection.settimeout(1.0)
        connection.bind(("127.0.0.1", 0))
        connection.connect(connection.getsockname())
        yield connection


def _ask_kernel(family: int, source: Any, destination: Any) -> int | None:
    # The descriptor of an ended connection may belong to another kind of socket by now.
    if sys.platform != "linux" or not (
        isinstance(source, tuple) and isinstance(destination, tuple)
    ):
        return None
    hosts = (socket.inet_pton(family, address[0]) for address in (source, destination))
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_BITS)
    request += _SOCKET_ID.pack(source[1], destination[1], *hosts, _ALL_BITS, _ALL_BITS)
    header = _HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _REQUEST_FLAG)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.setblocking(False)  # The kernel replies within `send`.
        kernel.send(header + request)
        reply = kernel.recv(8192)
    _, kind, _ = _HEADER.unpack_from(reply)
    if kind != _SOCK_DIAG_BY_FAMILY:
        return None
    state, user = _REPLY.unpack_from(reply, _HEADER.size)
    return int(user) if state == _ESTABLISHED else None
