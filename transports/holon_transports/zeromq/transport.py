"""The `Transport` over ZeroMQ: a ROUTER socket per listening endpoint, a DEALER per dialled peer.

The event loop watches the sockets (`_driver.py`); libzmq's own thread handles connections and
queues. A transport belongs to the process that created it: after a fork, the child must not use it
and creates its own.

libzmq dials only numeric addresses: `_resolver.py` looks host names up.
"""

import asyncio
import errno
import random

import zmq

from holon_transports.endpoints import (
    EVERYWHERE,
    Endpoint,
    InprocEndpoint,
    TcpEndpoint,
    check_protected,
    parse_endpoint,
)
from holon_transports.errors import InvalidEndpoint, TransportClosed, TransportError
from holon_transports.security import Curve
from holon_transports.transport import Receiver
from holon_transports.zeromq._context import TransportContext
from holon_transports.zeromq._dialled import DialKeys, DialledChannel
from holon_transports.zeromq._listener import Listener
from holon_transports.zeromq._zap import Gatekeeper
from holon_transports.zeromq.open_files import lack_of_files
from holon_transports.zeromq.settings import ZmqSettings

_BLOCKED_S = 5.0  # housekeeping that is later than this shows that the event loop was blocked


class ZmqTransport:
    """The ZeroMQ `Transport` of one node.

    `system_name` is the name of the node's system, for log lines. Without `security` the transport
    connects to this machine only, and on Linux it accepts only its own user and root. With
    `insecure`, everybody who can reach the network can read and send messages.
    """

    def __init__(
        self,
        *,
        system_name: str,
        rng: random.Random,
        security: Curve | None = None,
        insecure: bool = False,
        settings: ZmqSettings | None = None,
    ) -> None:
        self._system_name = system_name
        self._rng = rng
        self._security = security
        self._insecure = insecure
        self._settings = settings or ZmqSettings()
        self._transport_context: TransportContext | None = None
        self._listeners: list[Listener] = []
        self._dialled: dict[DialledChannel, None] = {}
        self._authority: Authority | None = None
        self._timer: asyncio.TimerHandle | None = None

    def start(self, receiver: Receiver) -> None:
        transport_context = TransportContext(self._system_name, self._settings, receiver)
        if self._security is not None:
            try:
                self._authority = Authority(transport_context, self._security)
            except BaseException:
                transport_context.end()
                raise
        self._transport_context = transport_context
        self._schedule_housekeeping(transport_context)

    def bind(self, endpoint: str) -> str:
        transport_context = self._open_context()
        keys = self._authority.keys if self._authority else None
        listener = Listener(
            transport_context, self._allowed(endpoint), keys, is_insecure=self._insecure
        )
        self._listeners.append(listener)
        return listener.endpoint

    def dial(self, endpoint: str, *, peer: str | None = None) -> DialledChannel:
        transport_context = self._open_context()
        parsed = self._allowed(endpoint)
        if _is_wildcard(parsed):
            raise InvalidEndpoint(endpoint, "cannot connect to a wildcard: give a host and a port")
        dial_keys = self._authority.keys_for(endpoint, parsed, peer) if self._authority else None
        try:
            channel = DialledChannel(transport_context, parsed, self._rng, self._forget, dial_keys)
        except zmq.ZMQError as error:
            # libzmq has one error for a lack of descriptors and for its own limit on sockets.
            is_full = error.errno == errno.EMFILE
            reason = "this node has dialled too many peers (links_max)" if is_full else str(error)
            raise TransportError(lack_of_files() or reason) from error
        self._dialled[channel] = None
        return channel

    def close(self) -> None:
        transport_context, self._transport_context = self._transport_context, None
        if transport_context is None:
            return
        if self._timer is not None:
            self._timer.cancel()
        for channel in list(self._dialled):
            channel.close()
        for listener in self._listeners:
            listener.close()
        if self._authority is not None:
            self._authority.close()
        transport_context.end()

    def _open_context(self) -> TransportContext:
        if self._transport_context is None:
            raise TransportClosed("the transport is closed or has not been started")
        return self._transport_context

    def _allowed(self, text: str) -> Endpoint:
        """Return the endpoint in the form that libzmq needs. Raises what `bind` and `dial`
        raise.
        """
        endpoint = parse_endpoint(text)
        if isinstance(endpoint, InprocEndpoint):
            raise InvalidEndpoint(text, "this transport carries tcp:// and ipc:// only")
        check_protected(text, endpoint, protected=bool(self._security or self._insecure))
        if isinstance(endpoint, TcpEndpoint) and endpoint.host == "localhost":
            # This name needs no keys, so no name server may decide where it leads.
            return TcpEndpoint("127.0.0.1", endpoint.port, endpoint.peer)
        return endpoint

    def _forget(self, channel: DialledChannel) -> None:
        self._dialled.pop(channel, None)

    def _schedule_housekeeping(self, transport_context: TransportContext) -> None:
        self._timer = transport_context.loop.call_later(
            self._settings.housekeeping_s,
            self._run_housekeeping,
            transport_context,
            transport_context.loop.time(),
            context=transport_context.run_in,
        )

    def _run_housekeeping(self, transport_context: TransportContext, since: float) -> None:
        self._schedule_housekeeping(transport_context)
        now = transport_context.loop.time()
        # After this loop was blocked, peers whose frames are still unread would count as idle.
        if now - since < self._settings.housekeeping_s + _BLOCKED_S:
            for listener in self._listeners:
                listener.run_housekeeping(now)
            for channel in list(self._dialled):
                channel.run_housekeeping()
        if self._authority is not None:
            self._apply_key_changes(self._authority.changes())

    def _apply_key_changes(self, changes: dict[str, tuple[bytes, ...]]) -> None:
        """Disconnect peers whose key was removed, and use the new key of those whose key has
        changed.
        """
        if not changes:
            return
        for listener in self._listeners:
            listener.apply_key_changes(changes)
        for channel in list(self._dialled):
            if channel.user in changes:
                channel.use_keys(changes[channel.user])


def _is_wildcard(endpoint: Endpoint) -> bool:
    if not isinstance(endpoint, TcpEndpoint):
        return False
    return endpoint.host == EVERYWHERE or not endpoint.port


class Authority:
    """The keys of a started transport. Raises `KeyFileError` if they cannot be read any more."""

    def __init__(self, transport_context: TransportContext, security: Curve) -> None:
        self.keys = security.key_pair()
        self._directory = security.folder()
        self._keys_by_name = self._current_keys()
        self._transport_context = transport_context
        self._gatekeeper = Gatekeeper(transport_context, self._directory)

    def close(self) -> None:
        self._gatekeeper.close()

    def keys_for(self, text: str, endpoint: Endpoint, peer: str | None) -> DialKeys:
        """Return the keys for dialling an endpoint. Raises `InvalidEndpoint` or `KeyFileError`."""
        name = endpoint.peer or peer
        if name is None:
            raise InvalidEndpoint(
                text, "the peer's name is needed to select its key: add ?peer=NAME"
            )
        self._directory.refresh()
        return DialKeys(name, self._directory.keys_of(name), self.keys)

    def changes(self) -> dict[str, tuple[bytes, ...]]:
        """Return the system names whose keys have changed since the last call, with their keys."""
        self._directory.refresh()
        before = self._keys_by_name
        self._keys_by_name = self._current_keys()
        for problem in self._directory.problems:
            self._transport_context.limited_log.warn("keys", str(problem))
        return {
            name: self._keys_by_name.get(name, ())
            for name in sorted({*before, *self._keys_by_name})
            if before.get(name) != self._keys_by_name.get(name)
        }

    def _current_keys(self) -> dict[str, tuple[bytes, ...]]:
        return {name: self._directory.keys_of(name) for name in self._directory.names}
