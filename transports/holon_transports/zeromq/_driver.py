"""Drives one ZeroMQ socket by its file descriptor on an asyncio event loop.

The descriptor of a ZeroMQ socket is edge-triggered: it becomes readable once when the socket's
state changes, and is reset by any call on the socket that processes the change, even a send. Hence
these rules:

- After a wake-up, receive messages until `EVENTS` reports that there are none.
- Check `EVENTS` again after every send, connect and disconnect, unless such a check is still to
  come.
- When work is left over, or a callback has raised, continue by the loop and not by the descriptor.

A wake-up does a bounded amount of work, so that one busy peer cannot block the loop.

Reading `EVENTS` costs as much as receiving a message (libzmq makes a system call, pyzmq turns the
number into an enumeration). So the first message of a wake-up is received without a check, as there
mostly is one. The check after the last message is necessary.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

import zmq

from holon_transports.transport import Buffer, Frames
from holon_transports.zeromq._readers import watch

Send = Callable[..., Any]

# These are plain numbers, as arithmetic on pyzmq's enums takes longer than the calls on the socket.
NOW = int(zmq.NOBLOCK)
NOW_AND_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_EVENTS = int(zmq.EVENTS)
_POLLIN = int(zmq.POLLIN)
_POLLOUT = int(zmq.POLLOUT)

# Frames up to this size are copied out of libzmq's memory. Larger ones stay there.
_COPIED_BYTES_MAX = 16 * 1024

_TAKEN_PER_WAKE = 32
# A socket with many peers takes this many for each, if its backlog has waited for `_LATE_S`.
_TAKEN_PER_PEER = 2
_LATE_S = 0.2
# A much larger batch fills mailboxes before any actor runs: by then the data has left the
# processor's caches, and the garbage collector traverses it again and again.
_BYTES_PER_WAKE = 256 * 1024


def content(frame: zmq.Frame) -> Buffer:
    """Return the content of a frame. It stays valid when the frame is gone."""
    return frame.bytes if len(frame) <= _COPIED_BYTES_MAX else frame.buffer


def receive_rest(
    socket: zmq.Socket[bytes], frame: zmq.Frame, frames_max: int
) -> tuple[list[Buffer] | None, int]:
    """Receive the remaining frames of the message that `frame` starts. Returns the frames and their
    size in bytes. A message of more than `frames_max` frames is dropped, with None for the frames.
    """
    first = content(frame)
    frames = [first]
    size = len(first)
    while frame.more:
        if len(frames) >= frames_max:
            skip_rest(socket, frame)
            return None, size
        frame = socket.recv(NOW, copy=False)
        buffer = content(frame)
        frames.append(buffer)
        size += len(buffer)
    return frames, size


def skip_rest(socket: zmq.Socket[bytes], frame: zmq.Frame) -> None:
    """Drop the frames that follow `frame` in its message."""
    while frame.more:
        frame = socket.recv(NOW, copy=False)


def send_of(socket: zmq.Socket[bytes]) -> Send:
    """Return the compiled `send` of a socket: `send(frame, flags, copy)`. pyzmq's Python wrapper
    handles options of draft sockets and takes longer than the sending itself.
    """
    send: Send = super(zmq.Socket, socket).send
    return send


def send_frames(send: Send, frames: Frames, zero_copy_bytes: int) -> None:
    """Send one message. Raises `zmq.Again` if there is no capacity for its first frame.

    Capacity for the first frame is capacity for the whole message. If the connection ends in
    between, libzmq rejects or drops the remaining frames and discards the message, as on any broken
    connection.
    """
    last = len(frames) - 1
    for index, frame in enumerate(frames):
        flags = NOW if index == last else NOW_AND_MORE
        try:
            # `len()` of a memoryview with several dimensions is not its size in bytes.
            size = frame.nbytes if isinstance(frame, memoryview) else len(frame)
            send(frame, flags, size < zero_copy_bytes)
        except zmq.Again:
            if index == 0:
                raise


class Driver:
    """Calls `take` while there are messages to receive, and `on_capacity` when `wants_capacity` is
    set and the socket can send.

    `take` receives one message, if there is one, and returns its size in bytes. `on_capacity`
    returns whether it could use the capacity: a ROUTER reports capacity when any of its peers has
    some.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        context: Context,
        socket: zmq.Socket[bytes],
        take: Callable[[], int],
        on_capacity: Callable[[], bool],
    ) -> None:
        self.wants_capacity = False
        self._peer_count = 0
        self._paused_at: float | None = None  # when the last wake-up ended, if it left work
        self._loop = loop
        self._context = context
        self._socket = socket
        self._take = take
        self._on_capacity = on_capacity
        self._events: Callable[[int], int] = socket.getsockopt  # type: ignore[assignment]
        self._busy = False  # a wake-up is running
        self._scheduled = False  # `wake_later` has scheduled a wake-up
        self._closed = False
        self._fd = self._events(zmq.FD)
        # The context is copied, as the caller may be running in it and it cannot be entered twice.
        self._stop_watching = watch(loop, self._fd, self._wake, context.copy())
        self.wake_later()  # Messages may have come before the descriptor was watched.

    def close(self, linger_s: float) -> None:
        """Stop watching the socket and close it."""
        if not self._closed:
            self._closed = True
            self._stop_watching()
            self._socket.close(linger=int(linger_s * 1000))

    def note_peer_count(self, count: int) -> None:
        """Adapt the limit of one wake-up to the number of the socket's connections."""
        self._peer_count = count

    def sent(self) -> None:
        """Check for work after a send, connect or disconnect, which may have reset the
        descriptor.
        """
        if self._busy or self._scheduled or self._closed:
            return
        events = self._events(_EVENTS)
        may_send_again = self.wants_capacity and events & _POLLOUT
        if events & _POLLIN or may_send_again:
            self.wake_later()

    def wake_later(self) -> None:
        """Schedule a wake-up in a later iteration of the loop, whatever the descriptor reports."""
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._wake_by_loop, context=self._context)

    def _wake_by_loop(self) -> None:
        self._scheduled = False
        self._wake()

    def _wake(self) -> None:
        if self._busy or self._closed:
            return
        self._busy = True
        finished = False
        try:
            finished = self._work()
        finally:
            self._busy = False
            self._paused_at = None if finished else self._loop.time()
            if not finished and not self._closed:
                self.wake_later()

    def _choose_backlog_limit(self, paused_at: float) -> int:
        """Return how many messages to take of those that the last wake-up has left.

        A late loop runs the timers of all links in every iteration. With a fixed limit it would
        read ever less, and so never catch up. A quick loop keeps the small limit, so that actors
        run before a burst overflows their bounded mailboxes.
        """
        lateness = min(1.0, (self._loop.time() - paused_at) / _LATE_S)
        return max(_TAKEN_PER_WAKE, int(lateness * _TAKEN_PER_PEER * self._peer_count))

    def _work(self) -> bool:
        """Receive and send up to the limits of one wake-up. Returns whether no work is left."""
        bytes_left = _BYTES_PER_WAKE
        capacity_is_useless = False
        events = self._events(_EVENTS) if self.wants_capacity else _POLLIN
        paused_at = self._paused_at
        taken_max = _TAKEN_PER_WAKE if paused_at is None else self._choose_backlog_limit(paused_at)
        for _ in range(taken_max):
            if self.wants_capacity and not capacity_is_useless and events & _POLLOUT:
                capacity_is_useless = not self._on_capacity()
            elif events & _POLLIN:
                bytes_left -= self._take()
            else:
                return True
            if self._closed or bytes_left < 0:
                return False
            events = self._events(_EVENTS)
        return False
