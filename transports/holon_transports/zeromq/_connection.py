"""Inspects and ends single connections of a ROUTER socket.

libzmq has no call to end a connection. But frames and events carry the file descriptor of their
connection (`zmq.SRCFD`), and libzmq treats a connection that is shut down at the operating system
as ended.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import zmq

__all__ = ["address_of", "duplicate", "hang_up", "is_open", "user_of"]


def user_of(frame: zmq.Frame) -> str | None:
    """Return the system name that belongs to the key of the frame's sender, or None without
    keys.
    """
    return _property(frame, "User-Id") or None


def address_of(frame: zmq.Frame) -> str:
    """Return the address of the frame's sender, as text."""
    return _property(frame, "Peer-Address") or "unknown address"


def is_open(descriptor: int, endpoint: str) -> bool:
    """Return whether `descriptor` is a connection that `endpoint` accepted."""
    with _accepted(descriptor, endpoint) as connection:
        return connection is not None


def hang_up(descriptor: int, endpoint: str) -> None:
    """End the connection that has, or had, this descriptor, if `endpoint` accepted it.

    The descriptor may have been reused since. Only connections of this endpoint are therefore
    ended; at worst another peer is disconnected, and connects again.
    """
    with _accepted(descriptor, endpoint) as connection:
        if connection is not None:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # it has ended already


@contextmanager
def _accepted(descriptor: int, endpoint: str) -> Iterator[socket.socket | None]:
    """Yield a connection that `endpoint` accepted, or None if `descriptor` is no such one."""
    with duplicate(descriptor) as connection:
        yield connection if connection is not None and _is_at(connection, endpoint) else None


@contextmanager
def duplicate(descriptor: int) -> Iterator[socket.socket | None]:
    """Yield the socket that has a descriptor, or None if there is none.

    The connection is used through a duplicate descriptor: the original belongs to libzmq, whose
    thread may close it at any time.
    """
    try:
        copy = os.dup(descriptor)
    except OSError:
        yield None
        return
    try:
        connection = socket.socket(fileno=copy)
    except OSError:  # not a socket
        os.close(copy)
        yield None
        return
    with connection:
        yield connection


def _is_at(connection: socket.socket, endpoint: str) -> bool:
    try:
        connection.getpeername()
        name = connection.getsockname()
    except OSError:
        return False  # not connected, or not any more
    if isinstance(name, tuple):
        return endpoint.startswith("tcp://") and endpoint.endswith(f":{name[1]}")
    return endpoint == f"ipc://{name}"


def _property(frame: zmq.Frame, name: str) -> str:
    try:
        return str(frame.get(name))
    except zmq.ZMQError:
        return ""
