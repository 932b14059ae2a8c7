"""The channel to a dialled peer, which has a DEALER socket of its own.

libzmq connects the socket again and again, after growing pauses. The socket's identity is drawn
once and stays the same, so that the listener recognises the channel after a reconnection.

The channel itself chooses among the addresses of a host name, and between the two keys of a peer.
Each new choice empties libzmq's queue, so frames are then *held* here until a handshake succeeds.
"""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import math
import random
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import zmq

from holon_transports.endpoints import Endpoint, TcpEndpoint
from holon_transports.errors import InvalidEndpoint
from holon_transports.keys import KeyPair
from holon_transports.transport import Frames
from holon_transports.zeromq._address_search import AddressSearch
from holon_transports.zeromq._context import TransportContext
from holon_transports.zeromq._driver import NOW, content, receive_rest, send_frames, send_of
from holon_transports.zeromq._identity import new_identity
from holon_transports.zeromq._liveness import is_measured, is_unresponsive, traffic_of
from holon_transports.zeromq._monitor import Monitor, SocketEvent, refusal
from holon_transports.zeromq.open_files import lack_of_files

# The size of the greeting of ZMTP, ZeroMQ's wire protocol. With keys, a peer sends more than that
# only if it has the expected key.
_GREETING_BYTES = 64
# libzmq does not report why an attempt to connect has failed. One that fails within this share of
# `connect_s` has not timed out, so the host or a router has refused it.
_REFUSED_SHARE = 0.5


@dataclass(frozen=True)
class DialKeys:
    """The keys of a dialled connection, and the system `user` that must be at its other end."""

    user: str
    peer_keys: tuple[bytes, ...]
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
        # When libzmq started to connect, or None while it pauses after a connection.
        self._attempt_at: float | None = transport_context.loop.time()
        self._refused = False  # An attempt to connect was refused since the last connection.
        self._peer_keys = dial_keys.peer_keys if dial_keys else ()  # The first one is in use.
        self._failed_keys: set[bytes] = set()  # those that failed since the last good handshake
        self._held: deque[Frames] = deque()
        self._must_report_capacity = False  # A send was rejected, as too many frames were held.
        self._socket = _socket(transport_context, rng, dial_keys, measured=self._measured)
        try:
            self._monitor = Monitor(transport_context, self._socket, self._on_event)
        except zmq.ZMQError:
            self._socket.close(linger=0)
            raise
        self._driver = transport_context.driver(self._socket, self._take, self._on_capacity)
        self._send = send_of(self._socket)
        self._zero_copy_bytes = transport_context.settings.zero_copy_bytes
        self._target: Endpoint | None = None  # what libzmq dials, which is never a host name
        self._search: AddressSearch | None = None
        self._start()

    def _start(self) -> None:
        endpoint = self._endpoint
        if isinstance(endpoint, TcpEndpoint) and not _is_numeric(endpoint.host):
            self._search = AddressSearch(
                self._transport_context, endpoint.host, self._use_address, self._monitor.catch_up
            )
            self._search.start()
            return
        self._target = endpoint
        try:
            self._connect()
        except zmq.ZMQError as error:
            self.close()
            raise InvalidEndpoint(self.name, f"cannot be dialled: {error.strerror}") from error

    def send(self, frames: Frames) -> bool:
        if self._closed:
            return True
        if not self._ready and (self._search or self._held or len(self._peer_keys) > 1):
            return self._hold(frames)
        try:
            send_frames(self._send, frames, self._zero_copy_bytes)
        except zmq.Again:
            self._driver.wants_capacity = True
            return False
        finally:
            self._driver.sent()  # A failed send may have reset the descriptor too.
        return True

    def _hold(self, frames: Frames) -> bool:
        if len(self._held) >= self._transport_context.settings.sends_queued_max:
            self._must_report_capacity = True
            return False
        self._held.append(frames)
        return True

    def _send_held(self) -> None:
        held, self._held = self._held, deque()
        # Only frames from before a broken connection can have filled libzmq's queue, and frames
        # may be lost when a connection breaks.
        with suppress(zmq.Again):
            for frames in held:
                send_frames(self._send, frames, self._zero_copy_bytes)
        self._driver.wants_capacity |= self._must_report_capacity
        self._must_report_capacity = False
        self._driver.sent()

    def received_bytes(self) -> int:
        if self._closed or self._descriptor is None or not self._measured:
            return 0
        return traffic_of(self._descriptor).received_bytes

    def is_closed_by_peer(self) -> bool:
        return self._refused

    def connect_failure(self) -> str | None:
        if self._descriptor is not None:
            return None
        failure = None if self._search is None else self._search.failure
        if failure is None and self._refused:
            failure = "connection refused: nothing listens there, or no route leads there"
        return lack_of_files() or failure

    def run_housekeeping(self) -> None:
        """Replace a connection that replies to no pings."""
        if self._closed or self._descriptor is None or not self._measured:
            return
        if is_unresponsive(self._descriptor, self._transport_context.settings):
            self._reconnect()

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
            if self._search is not None:
                self._search.stop()
            self._send_held()
            self._monitor.close()
            self._driver.close(self._transport_context.settings.linger_s)
            self._forget(self)

    def use_keys(self, peer_keys: tuple[bytes, ...]) -> None:
        """Expect other public keys of the peer, and reconnect unless the one in use is among them.
        Without any key, the peer is not authorised any more: disconnect.
        """
        if self._closed:
            return
        key_in_use = self._peer_keys[0] if self._peer_keys else None
        self._peer_keys = tuple(sorted(peer_keys, key=lambda key: key != key_in_use))
        self._authorised = bool(peer_keys)
        if not peer_keys:
            self._disconnect()
            self._report_broken(f"the key of {self.user!r} is no longer authorised")
        elif key_in_use not in peer_keys:
            self._reconnect()

    def _use_address(self, address: str | None) -> None:
        assert isinstance(self._endpoint, TcpEndpoint)
        target = None if address is None else TcpEndpoint(address, self._endpoint.port)
        if target == self._target:
            return  # libzmq keeps trying by itself.
        # Disconnecting drops unread frames, such as those that the peer has sent as it left.
        while not self._closed and self._take():
            pass
        if not self._closed:
            self._disconnect()
            self._target = target
            self._connect()

    def _connect(self) -> None:
        target = self._target
        if target is None or not self._authorised:
            return
        if self._peer_keys:
            self._socket.curve_serverkey = self._peer_keys[0]
        self._socket.ipv6 = isinstance(target, TcpEndpoint) and ":" in target.host
        self._attempt_at = self._transport_context.loop.time()
        self._socket.connect(str(target))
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
        if event.kind == zmq.EVENT_CONNECT_DELAYED:
            self._attempt_at = self._transport_context.loop.time()
        elif event.kind == zmq.EVENT_CONNECTED:
            self._on_connected(event.value)
        elif event.kind == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._ready = True
            self._reported.clear()
            self._failed_keys.clear()
            self._send_held()
        elif event.kind == zmq.EVENT_CONNECT_RETRIED:
            self._on_retry()
        elif event.kind == zmq.EVENT_DISCONNECTED:
            self._attempt_at = None
            self._connection_ended()
            self._reconnect_later()
            if self._search is not None:
                self._search.start()
        elif event.kind == zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL and self._admitting:
            return  # The peer was too busy to check the key. A rejected key gives another event.
        else:
            self._on_failed_handshake(event)

    def _on_connected(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._admitting = False
        self._refused = False
        self._cancel_reconnect()
        if self._search is not None:
            self._search.connected()

    def _on_retry(self) -> None:
        """Note that libzmq will connect again, after a connection or after a failed attempt."""
        self._cancel_reconnect()
        now = self._transport_context.loop.time()
        attempt_at = self._attempt_at
        self._attempt_at = now  # libzmq does not report the start of an attempt that fails at once.
        if attempt_at is None:
            return
        if now - attempt_at < _REFUSED_SHARE * self._transport_context.settings.connect_s:
            self._refused = True
        if self._search is not None:
            self._search.failed()

    def _on_failed_handshake(self, event: SocketEvent) -> None:
        # A peer that rejects this node's key has proved its own.
        if len(self._peer_keys) > 1 and event.kind != zmq.EVENT_HANDSHAKE_FAILED_AUTH:
            failed_key = self._peer_keys[0]
            self._failed_keys.add(failed_key)
            has_untried_key = not self._failed_keys.issuperset(self._peer_keys)
            pause_s = 0 if has_untried_key else self._pause_s
            self._transport_context.loop.call_later(
                pause_s, self._try_other_key, failed_key, context=self._transport_context.run_in
            )
            if has_untried_key:
                return
        reason = refusal(event, with_keys=self.user is not None)
        if reason:
            self._report_broken(reason)

    def _try_other_key(self, failed_key: bytes) -> None:
        self._monitor.catch_up()
        if not (self._closed or self._ready) and self._peer_keys[:1] == (failed_key,):
            self._peer_keys = (*self._peer_keys[1:], failed_key)
            self._reconnect()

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
        if self._search is not None:
            self._search.start()

    def _disconnect(self) -> None:
        self._cancel_reconnect()
        self._connection_ended()
        if self._target is None:
            return
        try:
            self._socket.disconnect(str(self._target))
        except zmq.ZMQError as error:
            if error.errno != errno.ENOENT:  # ENOENT: libzmq has given up the endpoint
                raise
        self._driver.sent()

    def _report_broken(self, reason: str) -> None:
        if reason not in self._reported:
            self._reported.add(reason)
            self._receiver.broken(self, reason)


def _is_numeric(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _socket(
    transport_context: TransportContext,
    rng: random.Random,
    dial_keys: DialKeys | None,
    *,
    measured: bool,
) -> zmq.Socket[bytes]:
    settings = transport_context.settings
    socket = transport_context.socket(zmq.DEALER, measured=measured)
    socket.routing_id = new_identity()
    # After a disconnect, libzmq would otherwise keep dialling for the queued frames, and block the
    # exit. `close` sets its own linger time.
    socket.linger = 0
    if dial_keys is not None:
        socket.curve_publickey = dial_keys.own_keys.public
        socket.curve_secretkey = dial_keys.own_keys.secret
    socket.connect_timeout = int(settings.connect_s * 1000)
    # Many nodes dial a node that comes back. Random pauses keep them from connecting all at once.
    first_ms = settings.reconnect_first_s * 1000
    socket.reconnect_ivl = max(1, int(first_ms * rng.uniform(1.0, 2.0)))
    socket.reconnect_ivl_max = int(settings.reconnect_max_s * 1000)
    return socket
