"""Requests in both directions between `holon serve --processes` and one of its processes.

They share a socket pair that no other process has, and send plain values as msgpack.

A request is `[number, name, arguments]`, and its response is `[number, None, result]`.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Mapping
from itertools import count
from typing import Any

import msgpack

from holon_actors.serving import Record

# In the environment of a process: the descriptors of its link and of the socket over which it gets
# HTTP connections, and the HTTP and gRPC ports.
VARIABLE = "HOLON_SERVED_PROCESS"

Handlers = Mapping[str, Callable[..., Awaitable[Any]]]
_ANY_TEXT = "surrogatepass"  # lets any Python string pass, even with lone surrogates


class ProcessLink(asyncio.Protocol):
    """One end of the link. `handlers` serve the requests of the other end, by name."""

    def __init__(self, handlers: Handlers) -> None:
        self._handlers = handlers
        self._numbers = count()
        self._waiting: dict[int, asyncio.Future[Any]] = {}  # this end's requests, by their numbers
        self._responding: set[asyncio.Task[None]] = set()
        self._unpacker = msgpack.Unpacker(max_buffer_size=0, unicode_errors=_ANY_TEXT)
        self._transport: asyncio.Transport | None = None
        self.closed = asyncio.Event()

    async def open(self, connection: socket.socket) -> None:
        """Start using a socket."""
        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=connection)

    def close(self) -> None:
        """End the link."""
        if self._transport is not None:
            self._transport.close()

    async def request(self, name: str, *arguments: Any) -> Any:
        """Return the result of a handler at the other end. Raises `ConnectionError`."""
        number = next(self._numbers)
        self._waiting[number] = asyncio.get_running_loop().create_future()
        try:
            if not self._send([number, name, arguments]):
                raise ConnectionError("the other process has ended")
            return await self._waiting[number]
        finally:
            del self._waiting[number]

    def _send(self, message: list[Any]) -> bool:
        if self._transport is None or self._transport.is_closing():
            return False
        self._transport.write(msgpack.packb(message, unicode_errors=_ANY_TEXT))
        return True

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._unpacker.feed(data)
        for number, name, value in self._unpacker:
            if name is not None:
                task = asyncio.get_running_loop().create_task(self._respond(number, name, value))
                self._responding.add(task)
                task.add_done_callback(self._responding.discard)
            elif number in self._waiting and not self._waiting[number].done():
                self._waiting[number].set_result(value)

    async def _respond(self, number: int, name: str, arguments: list[Any]) -> None:
        self._send([number, None, await self._handlers[name](*arguments)])

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set()
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(ConnectionError("the other process has ended"))


class LinkedStore:
    """The `IdempotencyStore` of the supervising process, which all its processes share."""

    def __init__(self, link: ProcessLink) -> None:
        self._link = link

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """See `IdempotencyStore`."""
        fields = await self._link.request("begin", key, fingerprint, hold, again)
        return None if fields is None else Record(*fields)

    async def renew(self, key: str, hold: float) -> None:
        """See `IdempotencyStore`."""
        await self._link.request("renew", key, hold)

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """See `IdempotencyStore`."""
        await self._link.request("finish", key, answer, keep)

    async def forget(self, key: str) -> None:
        """See `IdempotencyStore`."""
        await self._link.request("forget", key)
