"""Receives libzmq's events about the connections of a socket, and explains failed handshakes."""

import struct
from collections.abc import Callable
from dataclasses import dataclass

import zmq

from holon_transports.zeromq._context import TransportContext

_WATCHED = (
    zmq.EVENT_ACCEPTED
    | zmq.EVENT_CONNECTED
    | zmq.EVENT_DISCONNECTED
    | zmq.EVENT_CONNECT_RETRIED
    | zmq.EVENT_HANDSHAKE_SUCCEEDED
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
)
_PROTOCOL_ERRORS: dict[int, str] = {
    zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH: "one side uses keys and the other does not",
    zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC: "the keys do not match",
    zmq.PROTOCOL_ERROR_ZMTP_KEY_EXCHANGE: "the keys do not match",
}


@dataclass(frozen=True)
class SocketEvent:
    """An event of a connection; `value` is a descriptor, status or error number, depending on
    `kind`.
    """

    kind: int
    value: int


class Monitor:
    """Calls `on_event` for every event of a socket, on the event loop."""

    def __init__(
        self,
        transport_context: TransportContext,
        socket: zmq.Socket[bytes],
        on_event: Callable[[SocketEvent], None],
    ) -> None:
        self._watched = socket
        self._on_event = on_event
        address = f"inproc://monitor-{next(transport_context.numbers)}"
        socket.monitor(address, _WATCHED)
        try:
            self._pair = transport_context.context.socket(zmq.PAIR)
        except zmq.ZMQError:
            socket.monitor(None, 0)
            raise
        # The queue has no limit. With one, libzmq's thread would wait for capacity, and `close`
        # would wait for that thread. Events are a few bytes each, and only connections that come
        # and go cause any.
        self._pair.rcvhwm = 0
        self._pair.connect(address)
        self._driver = transport_context.driver(self._pair, self._take)

    def close(self) -> None:
        # The order matters: an event for a pair whose other end is closed would block for ever.
        self._watched.monitor(None, 0)
        self._driver.close(0)

    def catch_up(self) -> None:
        """Call `on_event` for all events that have happened so far."""
        while not self._pair.closed and self._take():
            pass
        self._driver.sent()  # Receiving may have reset the descriptor, as a send does.

    def _take(self) -> int:
        try:
            head, *_ = self._pair.recv_multipart(zmq.NOBLOCK)
        except zmq.Again:
            return 0
        kind, value = struct.unpack("=Hi", head)
        self._on_event(SocketEvent(kind, value))
        return len(head)


def refusal(event: SocketEvent, *, with_keys: bool) -> str | None:
    """Return the reason for a failed handshake as text, or None if the event is not a failed
    handshake.
    """
    if event.kind == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
        return f"the peer has not authorised this node's key (status {event.value})"
    if event.kind == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL:
        if event.value in _PROTOCOL_ERRORS:
            return _PROTOCOL_ERRORS[event.value]
        return f"the other side does not speak this protocol (ZMTP {event.value:#x})"
    if event.kind != zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL:
        return None
    if with_keys:
        mismatch = "it has a different key, or uses none"
    else:
        mismatch = "it is not a Holon node, or it requires keys"
    return (
        f"the network or the other side aborted the handshake: perhaps {mismatch},"
        " or has reached connections_max"
    )
