"""The ports of `holon serve --processes`, which stay open while processes come and go."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import logging
import socket
import termios
from collections import deque
from contextlib import suppress

from holon_transports import EndpointInUse

__all__ = ["Distributor", "bound", "reserved"]

Address = tuple[str, int]

_BACKLOG = 2048
_ACCEPTS_MAX = 128  # in one turn of the event loop
_RETRY_S = 0.05
_BLOCKED_S = 0.5

_log = logging.getLogger("holon_actors")


def bound(address: Address, *, shared: bool = False) -> socket.socket:
    """Return a socket with an address. Raises `EndpointInUse`."""
    host, port = address
    made = None
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        family, kind, *_, where = min(found, key=lambda each: each[0])  # IPv4 first
        made = socket.socket(family, kind)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if shared:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        made.bind(where)
    except OSError as error:
        if made is not None:
            made.close()
        raise EndpointInUse(f"{host}:{port}", str(error.strerror)) from error
    return made


def reserved(address: Address) -> socket.socket:
    """Return a socket that keeps a free port for gRPC servers, which each listen by themselves."""
    with bound(address) as alone:
        port = alone.getsockname()[1]
    return bound((address[0], port), shared=True)


class Distributor:
    """Accepts connections, and passes them to processes in turn.

    If the processes shared the listening socket, the quickest would take most connections. If each
    had its own, those waiting at the socket of a process that ends would be lost.
    """

    def __init__(self, listener: socket.socket) -> None:
        listener.listen(_BACKLOG)
        listener.setblocking(False)
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._channels: deque[socket.socket] = deque()
        self._empty_at: dict[socket.socket, float] = {}  # when each had last been read to its end
        self._held: socket.socket | None = None  # no process has had room for it
        self._timer: asyncio.TimerHandle | None = None
        self._loop.add_reader(listener, self._accept)

    def add(self, channel: socket.socket) -> None:
        """Pass connections to the process at the other end of a Unix socket."""
        channel.setblocking(False)
        self._channels.append(channel)

    def remove(self, channel: socket.socket) -> None:
        """Pass it no more."""
        if channel in self._channels:
            self._channels.remove(channel)
            self._empty_at.pop(channel, None)

    def close(self) -> None:
        """Stop accepting connections."""
        self._loop.remove_reader(self._listener)
        if self._timer is not None:
            self._timer.cancel()
        if self._held is not None:
            self._held.close()

    def _accept(self) -> None:
        for _ in range(_ACCEPTS_MAX):
            try:
                self._held = self._held or self._listener.accept()[0]
            except (BlockingIOError, ConnectionError):
                return
            except OSError as error:
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    _log.warning("no connection can be accepted: %s", error.strerror)
            if self._held is None or not self._pass_on(self._held):
                # The others wait in the backlog meanwhile.
                self._loop.remove_reader(self._listener)
                self._timer = self._loop.call_later(_RETRY_S, self._resume)
                return
            self._held.close()
            self._held = None

    def _resume(self) -> None:
        self._loop.add_reader(self._listener, self._accept)
        self._accept()

    def _pass_on(self, connection: socket.socket) -> bool:
        for even_if_blocked in (False, True):
            for _ in range(len(self._channels)):
                self._channels.rotate(-1)
                channel = self._channels[-1]
                if even_if_blocked or not self._is_blocked(channel):
                    with suppress(OSError):  # the channel is full, or its process has ended
                        socket.send_fds(channel, [b"c"], [connection.fileno()])
                        return True
        return False

    def _is_blocked(self, channel: socket.socket) -> bool:
        """Return whether a process has left a connection unread for a while."""
        now = self._loop.time()
        try:
            has_unread = any(fcntl.ioctl(channel, termios.TIOCOUTQ, bytes(4)))
        except OSError:  # not Linux
            has_unread = False
        if not has_unread:
            self._empty_at[channel] = now
        return now - self._empty_at.setdefault(channel, now) > _BLOCKED_S
