"""The channel to a dialled peer, which has a DEALER socket of its own.

libzmq connects the socket again and again, after growing pauses. The socket's identity is drawn
once and stays the same, so that the listener recognises the channel after a reconnection.
"""

from __future__ import annotations

import asyncio
import errno
import math
import random
from collections.abc import Callable
from dataclasses import dataclass

import zmq

from holon_transports.endpoints import Endpoint, TcpEndpoint
from holon_transports.errors import InvalidEndpoint
from holon_transports.keys import KeyPair
from holon_transports.transport import Frames
from holon_transports.zeromq._context import TransportContext
from holon_transports.zeromq._driver import NOW, content, receive_rest, send_frames, send_of
from holon_transports.zeromq._identity import new_identity
from holon_transports.zeromq._liveness import is_measured, traffic_of
from holon_transports.zeromq._monitor import Monitor, SocketEvent, refusal

# The size of the greeting of ZMTP, ZeroMQ's wire protocol. With keys, a peer sends more than that
# only if it has the expected key.
_GREETING_BYTES = 64


@dataclass(frozen=True)
class DialKeys:
    """The keys of a dialled connection, and the system `user` that must be at its other end."""

    user: str
    peer_key: bytes
    own_keys: KeyPair


class DialledChannel:
    """A connection that this node opened. `forget` is called when it is closed."""

    copies_frames = True  # received frames share no memory with the sender

    def __init__(
        self,
        transport_context: TransportContext,
        endpoint: Endpoint,
        rng: random.Random,
        forget: Callable[[DialledChannel], None],
        dial_keys: DialKeys | None = None,
    ) -> None:
        self.name = str(endpoint)
        self.user = dial_keys.user if dial_keys else None
        self._transport_context = transport_context
        self._receiver = transport_context.receiver
        self._forget = forget
        self._closed = False
        self._authorised = True  # False while the peer's key is missing from the directory
        self._reported: set[str] = set()  # the failures reported since the last good handshake
        self._reconnect_timer: asyncio.TimerHandle | None = None
        self._pause_s = transport_context.settings.reconnect_max_s * rng.uniform(0.5, 1.0)
        self._endpoint = endpoint
        # True if the kernel reports when the connection last received a byte.
        self._measured = is_measured(endpoint)
        self._descriptor: int | None = None  # the file descriptor of the present connection
        self._ready = False  # the handshake of that connection has succeeded
        self._interrupted = False  # a connection has ended since the last frame
        self._admitting = False  # the peer has the right key, and has yet to check this node's
        self._admitting_at = -math.inf  # when the peer was last seen in that state
        self._socket = _socket(transport_context, rng, measured=self._measured)
        if dial_keys is not None:
            self._socket.curve_publickey = dial_keys.own_keys.public
            self._socket.curve_secretkey = dial_keys.own_keys.secret
            self._socket.curve_serverkey = dial_keys.peer_key
        self._monitor = Monitor(transport_context, self._socket, self._on_event)
        self._driver = transport_context.driver(self._socket, self._take, self._on_capacity)
        self._send = send_of(self._socket)
        self._zero_copy_bytes = transport_context.settings.zero_copy_bytes
        try:
            self._connect()
        except zmq.ZMQError as error:
            self.close()
            raise InvalidEndpoint(self.name, f"cannot be dialled: {error.strerror}") from error

    def send(self, frames: Frames) -> bool:
        if self._closed:
            return True
        try:
            send_frames(self._send, frames, self._zero_copy_bytes)
        except zmq.Again:
            self._driver.wants_capacity = True
            return False
        finally:
            self._driver.sent()  # A failed send may have reset the descriptor too.
        return True

    def quiet_s(self) -> float:
        descriptor = self._descriptor
        if self._closed or self._interrupted:
            return math.inf
        if descriptor is not None and self._ready:
            return traffic_of(descriptor).quiet_s if self._measured else 0.0
        # There is no finished handshake, but the peer may only be busy. It checks keys on its event
        # loop, and while that loop is blocked, each handshake stalls after the peer has proved its
        # key, times out and starts again. Such a stalled handshake counts as a sign of life.
        now = self._transport_context.loop.time()
        if (
            self.user is not None
            and self._measured
            and descriptor is not None
            and traffic_of(descriptor).received_bytes > _GREETING_BYTES
        ):
            self._admitting = True
            self._admitting_at = now
        return now - self._admitting_at

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._cancel_reconnect()
            self._monitor.close()
            self._driver.close(self._transport_context.settings.linger_s)
            self._forget(self)

    def use_key(self, peer_key: bytes | None) -> None:
        """Reconnect to the peer under its new public key. With None, the peer is not authorised any
        more: disconnect.
        """
        if self._closed:
            return
        self._disconnect()
        self._authorised = peer_key is not None
        if peer_key is None:
            self._report_broken(f"the key of {self.user!r} is no longer authorised")
        else:
            self._socket.curve_serverkey = peer_key
            self._connect()

    def _connect(self) -> None:
        if isinstance(self._endpoint, TcpEndpoint) and ":" in self._endpoint.host:
            self._socket.ipv6 = True
        self._socket.connect(self.name)
        # Connecting gives the socket capacity, and may reset the descriptor that would signal it.
        self._driver.sent()

    def _take(self) -> int:
        try:
            first = self._socket.recv(NOW, copy=False)
        except zmq.Again:
            return 0
        self._interrupted = False
        if not first.more:
            body = content(first)
            self._receiver.received(self, [body])
            return len(body)
        frames, size = receive_rest(
            self._socket, first, self._transport_context.settings.frames_max
        )
        if frames is None:
            self._report_broken("it sent more frames at once than are allowed")
        else:
            self._receiver.received(self, frames)
        return size

    def _on_capacity(self) -> bool:
        self._driver.wants_capacity = False
        self._receiver.drained(self)
        return True

    def _on_event(self, event: SocketEvent) -> None:
        if event.kind == zmq.EVENT_CONNECTED:
            self._descriptor = event.value
            self._admitting = False
        elif event.kind == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._ready = True
            self._reported.clear()
        elif event.kind == zmq.EVENT_CONNECT_RETRIED:
            self._cancel_reconnect()
        elif event.kind == zmq.EVENT_DISCONNECTED:
            self._connection_ended()
            self._reconnect_later()
        elif event.kind == zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL and self._admitting:
            return  # The peer was too busy to check the key. A rejected key gives another event.
        else:
            reason = refusal(event, with_keys=self.user is not None)
            if reason:
                self._report_broken(reason)

    def _connection_ended(self) -> None:
        self._interrupted |= self._ready
        self._descriptor = None
        self._ready = False

    def _reconnect_later(self) -> None:
        """Reconnect after a pause, unless libzmq does so by itself. After a protocol error or a
        rejection libzmq gives up the endpoint for good. Otherwise it reports a retry, which cancels
        this timer.
        """
        self._cancel_reconnect()
        if not self._authorised:
            return
        self._reconnect_timer = self._transport_context.loop.call_later(
            self._pause_s, self._reconnect, context=self._transport_context.run_in
        )

    def _cancel_reconnect(self) -> None:
        if self._reconnect_timer is not None:
            self._reconnect_timer.cancel()
            self._reconnect_timer = None

    def _reconnect(self) -> None:
        self._disconnect()
        self._connect()

    def _disconnect(self) -> None:
        self._cancel_reconnect()
        self._connection_ended()
        try:
            self._socket.disconnect(self.name)
        except zmq.ZMQError as error:
            if error.errno != errno.ENOENT:  # ENOENT: libzmq has given up the endpoint
                raise
        self._driver.sent()

    def _report_broken(self, reason: str) -> None:
        if reason not in self._reported:
            self._reported.add(reason)
            self._receiver.broken(self, reason)


def _socket(
    transport_context: TransportContext, rng: random.Random, *, measured: bool
) -> zmq.Socket[bytes]:
    settings = transport_context.settings
    socket = transport_context.socket(zmq.DEALER, measured=measured)
    socket.routing_id = new_identity()
    socket.connect_timeout = int(settings.connect_s * 1000)
    # Many nodes dial a node that comes back. Random pauses keep them from connecting all at once.
    first_ms = settings.reconnect_first_s * 1000
    socket.reconnect_ivl = max(1, int(first_ms * rng.uniform(1.0, 2.0)))
    socket.reconnect_ivl_max = int(settings.reconnect_max_s * 1000)
    return socket
