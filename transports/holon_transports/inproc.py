"""Carries frames between the systems of one process: `inproc://NAME`.

A hub maps names to listening transports. There is no other shared state, so transports of two hubs
cannot reach each other. Frames are delivered without a copy, in a later iteration of the event
loop, and in the context in which the receiving transport was started. Frames sent to a name at
which no transport listens are queued until one does, up to the hub's `room`.

A *frame* is one piece of bytes, and each send has one or more.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context

from holon_transports.endpoints import InprocEndpoint, parse_endpoint
from holon_transports.errors import EndpointInUse, InvalidEndpoint, TransportClosed
from holon_transports.transport import Buffer, Frames, Receiver

__all__ = ["InprocChannel", "InprocHub", "InprocTransport"]

_DELIVERED_PER_ITERATION = 64


class InprocHub:
    """Connects nodes within one process through `inproc://` endpoints, without sockets.

    `room` is how many sends may wait in a channel. A larger value takes more memory when a receiver
    is slow.
    """

    def __init__(self, *, room: int = 1024) -> None:
        self.room = room
        self._listeners: dict[str, InprocTransport] = {}
        # The channels that have dialled a name at which no transport listens yet, by that name.
        self._waiting: dict[str, dict[InprocChannel, None]] = {}

    def transport(self) -> InprocTransport:
        """Return a transport for a node that communicates with the other nodes of this hub."""
        return InprocTransport(self)

    def _listen(self, name: str, transport: InprocTransport) -> None:
        if name in self._listeners:
            raise EndpointInUse(f"inproc://{name}")
        self._listeners[name] = transport
        for channel in self._waiting.pop(name, {}):
            channel._connect(transport)

    def _leave(self, transport: InprocTransport) -> None:
        names = [name for name, listener in self._listeners.items() if listener is transport]
        for name in names:
            del self._listeners[name]

    def _find(self, name: str, channel: InprocChannel) -> None:
        """Connect a channel to the listener of a name, now or as soon as there is one."""
        listener = self._listeners.get(name)
        if listener is None:
            self._waiting.setdefault(name, {})[channel] = None
        else:
            channel._connect(listener)

    def _forget(self, name: str, channel: InprocChannel) -> None:
        self._waiting.get(name, {}).pop(channel, None)


class InprocTransport:
    """The `Transport` of a node that reaches the other nodes of its hub."""

    def __init__(self, hub: InprocHub) -> None:
        self._hub = hub
        self._receiver: Receiver | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._context: Context | None = None
        self._channels: dict[InprocChannel, None] = {}

    def start(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()

    def bind(self, endpoint: str) -> str:
        self._check_open()
        name = _name(endpoint)
        self._hub._listen(name, self)
        return f"inproc://{name}"

    def dial(self, endpoint: str, *, peer: str | None = None) -> InprocChannel:
        self._check_open()
        name = _name(endpoint)
        channel = InprocChannel(self, f"inproc://{name}", dialled=name)
        self._channels[channel] = None
        self._hub._find(name, channel)
        return channel

    def close(self) -> None:
        self._receiver = None
        self._hub._leave(self)
        for channel in list(self._channels):
            channel.close()

    def _check_open(self) -> None:
        if self._receiver is None:
            raise TransportClosed("the transport is closed or has not been started")

    def _accept(self, caller: InprocChannel) -> InprocChannel:
        channel = InprocChannel(self, "inproc caller")
        channel._peer_end = caller
        self._channels[channel] = None
        return channel

    def _report_capacity(self, channel: InprocChannel) -> None:
        if self._receiver is not None and not channel._closed:
            self._receiver.drained(channel)

    def _call_soon(self, callback: Callable[[InprocChannel], None], channel: InprocChannel) -> None:
        if self._loop is not None and self._receiver is not None:
            self._loop.call_soon(callback, channel, context=self._context)


class InprocChannel:
    """A connection to another transport of the hub."""

    user = None

    def __init__(
        self, transport: InprocTransport, name: str, *, dialled: str | None = None
    ) -> None:
        self.name = name
        self._transport = transport
        self._dialled = dialled  # the name that was dialled, or None for an accepted channel
        self._closed = False
        self._peer_end: InprocChannel | None = None
        self._out = _Pump(self)

    def send(self, frames: Frames) -> bool:
        caller_is_gone = self._peer_end is None and self._dialled is None
        if self._closed or caller_is_gone:
            return True  # The frames are lost, as on a broken connection.
        return self._out.put(frames)

    def quiet_s(self) -> float:
        return math.inf  # both ends share an event loop, so neither is blocked while the other runs

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._transport._channels.pop(self, None)
        if self._dialled is not None:
            self._transport._hub._forget(self._dialled, self)
        if self._peer_end is not None:
            self._peer_end._lost()

    def _connect(self, listener: InprocTransport) -> None:
        self._peer_end = listener._accept(self)
        self._out.wake()

    def _lost(self) -> None:
        """Handle the loss of the other end, and of the frames on the way to it."""
        self._peer_end = None
        self._out.clear()
        if self._dialled is None:
            self._transport._channels.pop(self, None)
        elif not self._closed:
            self._transport._hub._find(self._dialled, self)


class _Pump:
    """The queue of one direction of a connection: frames that were sent and not yet delivered."""

    def __init__(self, sender: InprocChannel) -> None:
        self._sender = sender
        self._queue: deque[list[Buffer]] = deque()
        self._capacity = sender._transport._hub.room
        self._scheduled = False
        self._refused = False  # A send was refused, so the sender waits to hear of capacity.

    def put(self, frames: Frames) -> bool:
        if len(self._queue) >= self._capacity:
            self._refused = True
            return False
        self._queue.append([_read_only(frame) for frame in frames])
        self.wake()
        return True

    def wake(self) -> None:
        other = self._sender._peer_end
        if other is not None and self._queue and not self._scheduled:
            self._scheduled = True
            other._transport._call_soon(self.run, other)

    def clear(self) -> None:
        self._queue.clear()
        self._scheduled = False
        self._check_capacity()

    def run(self, other: InprocChannel) -> None:
        """Deliver up to `_DELIVERED_PER_ITERATION` sends to `other`, in its loop and context."""
        if self._sender._peer_end is not other:
            return  # the connection has ended since, and its frames are lost
        self._scheduled = False
        try:
            for _ in range(min(len(self._queue), _DELIVERED_PER_ITERATION)):
                receiver = other._transport._receiver
                if receiver is None or other._closed or not self._queue:
                    break
                receiver.received(other, self._queue.popleft())
        finally:
            self.wake()
            self._check_capacity()

    def _check_capacity(self) -> None:
        if self._refused and len(self._queue) <= self._capacity // 2:
            self._refused = False
            transport = self._sender._transport
            transport._call_soon(transport._report_capacity, self._sender)


def _read_only(frame: Buffer) -> Buffer:
    """Return a read-only view: the receiver shares the sender's memory and must not write to it."""
    return frame if isinstance(frame, bytes) else memoryview(frame).toreadonly()


def _name(endpoint: str) -> str:
    parsed = parse_endpoint(endpoint)
    if not isinstance(parsed, InprocEndpoint):
        raise InvalidEndpoint(endpoint, "this transport carries inproc://NAME only")
    return parsed.name
