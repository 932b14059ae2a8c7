"""Creates the transport for each URL scheme, such as `tcp`, when a node first uses the scheme."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holon_transports import Channel, Receiver, Transport

from holon_actors.actors.remote import endpoints

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


@dataclass(slots=True, eq=False, repr=False)
class Transports:
    """The transports of a node, by scheme. They pass received packets to `receiver`."""

    _system: ActorSystem
    _receiver: Receiver
    _transports: dict[str, Transport] = field(default_factory=dict)

    def bind(self, url: str) -> str:
        """Listen at an endpoint. Returns the bound endpoint in the form that addresses carry.
        Raises `TransportError`.
        """
        return endpoints.endpoint_text(self._run(self._transport(url).bind, url))

    def dial(self, endpoint: str, peer: str) -> Channel:
        """Return a channel to an endpoint in the form that addresses carry. `peer` is the name of
        the system there, or "". Raises `TransportError`.
        """
        url = endpoints.endpoint_url(endpoint)
        channel: Channel = self._run(self._transport(url).dial, url, peer=peer or None)
        return channel

    def close(self) -> None:
        """Close all transports."""
        for transport in self._transports.values():
            transport.close()

    def _transport(self, url: str) -> Transport:
        scheme = url.partition("://")[0]
        transport = self._transports.get(scheme)
        if transport is None:
            transport = self._system._platform.transport(self._system, url)
            self._run(transport.start, self._receiver)
            self._transports[scheme] = transport
        return transport

    def _run(self, function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        # Callbacks that a transport registers with the event loop run in the context of the
        # registration. That must be the system's context, not the context of the first sender.
        return self._system._context.copy().run(function, *args, **kwargs)
