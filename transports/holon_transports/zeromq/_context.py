"""The event loop, ZeroMQ context, limits and log that the parts of one transport share."""

import asyncio
import itertools
import logging
import threading
from collections.abc import Callable
from contextvars import copy_context

import zmq

from holon_actors.util.throttle import Throttle
from holon_transports.transport import Receiver
from holon_transports.zeromq._driver import Driver
from holon_transports.zeromq._resolver import Resolver
from holon_transports.zeromq.settings import ZmqSettings

# An upper bound of what encryption adds to a frame; libzmq counts it towards the limit.
_ENCRYPTION_BYTES = 64

# libzmq converts the time to live of a received ping to milliseconds in 16 bits.
_TTL_MAX_S = 65.0
_MS_MAX = 2**31 - 1
# While its bytes keep arriving, one frame may take this many times `probe_patience_s`.
_SLOW_FRAME_FACTOR = 20

# A dialled channel has a socket for its frames, and a pair of sockets for its events.
_SOCKETS_PER_CHANNEL = 3

_PAUSE_S = 10.0  # the least time between two log records of one kind
_logger = logging.getLogger("holon_transports")


class TransportContext:
    """The shared objects of one started transport."""

    def __init__(self, system_name: str, settings: ZmqSettings, receiver: Receiver) -> None:
        self.loop = asyncio.get_running_loop()
        self.run_in = copy_context()  # the context variables with which callbacks run
        self.context: zmq.Context[zmq.Socket[bytes]] = zmq.Context(io_threads=1)
        sockets_max = int(self.context.get(zmq.MAX_SOCKETS))
        sockets_max += _SOCKETS_PER_CHANNEL * settings.connections_max
        self.context.set(zmq.MAX_SOCKETS, min(sockets_max, int(self.context.get(zmq.SOCKET_LIMIT))))
        self.resolver = Resolver(self.loop, self.run_in)
        self.settings = settings
        self.receiver = receiver
        self.limited_log = LimitedLog(system_name, self.loop.time)
        self.numbers = itertools.count(1)  # for names that are unique within the context

    def socket(self, kind: int, *, measured: bool) -> zmq.Socket[bytes]:
        """Return a new socket with the limits that all sockets of the transport have.

        `measured` says that the kernel reports when the socket's connections last received a byte.
        """
        settings = self.settings
        socket = self.context.socket(kind)
        socket.sndhwm = settings.sends_queued_max
        socket.rcvhwm = settings.receives_queued_max or settings.sends_queued_max
        socket.maxmsgsize = settings.frame_bytes_max + _ENCRYPTION_BYTES
        socket.handshake_ivl = _ms(settings.handshake_s)
        socket.heartbeat_ivl = _ms(settings.probe_s)
        patience_s = settings.probe_patience_s
        if measured:
            # Only a whole frame resets libzmq's timeouts. The transport's housekeeping ends a
            # connection on which no byte arrives.
            socket.heartbeat_timeout = _ms(_SLOW_FRAME_FACTOR * patience_s)
        else:
            socket.heartbeat_timeout = _ms(settings.unmeasured_patience_s or patience_s)
            socket.heartbeat_ttl = _ms(min(settings.probe_s + patience_s, _TTL_MAX_S))
        socket.tcp_keepalive = 1
        return socket

    def driver(
        self,
        socket: zmq.Socket[bytes],
        take: Callable[[], int],
        on_capacity: Callable[[], bool] = lambda: False,
    ) -> Driver:
        """Start to drive a socket on the event loop of the transport. See `Driver`."""
        return Driver(self.loop, self.run_in, socket, take, on_capacity)

    def end(self) -> None:
        """End the context after its sockets are closed.

        libzmq blocks in this call until all frames are sent or the linger time is over, so the call
        runs in a thread and not on the event loop. The thread is not a daemon: a process that exits
        now still sends its last frames.
        """
        threading.Thread(target=self.context.term, name="holon-zmq-end").start()


def _ms(seconds: float) -> int:
    return max(1, int(min(seconds * 1000, _MS_MAX)))


class LimitedLog:
    """Writes log records at a bounded rate, whatever peers do. `clock` returns seconds.

    The first record of a kind is written at once. Further records of the kind are written at most
    once in `_PAUSE_S` seconds, with the number of those left out.
    """

    def __init__(self, owner: str, clock: Callable[[], float]) -> None:
        self._owner = owner
        self._clock = clock
        self._throttles: dict[str, Throttle] = {}  # by kind, of which there are few

    def warn(self, kind: str, text: str) -> None:
        """Log a warning, unless a record of this kind was written shortly before."""
        self._write(logging.WARNING, kind, text)

    def info(self, kind: str, text: str) -> None:
        """Log an ordinary event, which matters only for debugging."""
        self._write(logging.INFO, kind, text)

    def _write(self, level: int, kind: str, text: str) -> None:
        throttle = self._throttles.setdefault(kind, Throttle(1, _PAUSE_S))
        if throttle.admit(self._clock()):
            left_out = throttle.drain()
            more = f" (and {left_out} more like it before)" if left_out else ""
            _logger.log(level, "%s: %s%s", self._owner, text, more)
