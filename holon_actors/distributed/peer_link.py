"""Keeps a worker or a client connected to a coordinator, or a coordinator to a worker.

`PeerLink` is a child actor that dials one address until it succeeds, and again whenever the link is
lost. It reports each change to its parent as `Linked` or `NotLinked`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_transports.endpoints import check_protected, parse_endpoint

from holon_actors.actors import (
    Actor,
    ActorRef,
    ActorSystem,
    NodeUnreachable,
    PipeFailed,
    Terminated,
)
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.reasons import NOT_FOUND
from holon_actors.actors.remote.endpoints import endpoint_text, findable_endpoint, named_peer
from holon_actors.actors.remote.peer import Peer
from holon_actors.mesh.discovery.node_facts import with_peer
from holon_actors.util.backoff import jittered_backoff_s

if TYPE_CHECKING:
    from holon_transports.security import Curve


CONNECT_S = 2.0
RETRY_S = 0.1
RETRY_MAX_S = 2.0

_BUSY = "its process runs, but is busy"


@dataclass(frozen=True, slots=True)
class Linked:
    """The system at `url` can be reached. `ref` is the actor there, if there is one."""

    url: str
    ref: ActorRef[Any]


@dataclass(frozen=True, slots=True)
class NotLinked:
    """The actor at `url` cannot be reached, and is retried.

    `busy` means that its process runs, but has not responded yet. Then `Linked`, or a `NotLinked`
    without `busy`, follows within `LinkSettings.busy_s`.
    """

    url: str
    reason: str
    busy: bool = False


def checked_urls(urls: str | Sequence[str], *, protected: bool) -> tuple[str, ...]:
    """Return the addresses to dial, of which there may be a single one. Raises `InvalidAddress`,
    and `EndpointRefused` for one beyond this machine, unless there are keys or `insecure=True`.
    """
    urls = (urls,) if isinstance(urls, str) else tuple(urls)
    for url in urls:
        findable_endpoint(url)
        if not url.startswith("sim://"):
            check_protected(url, parse_endpoint(url), protected=protected)
    return urls


def is_protected(system: ActorSystem | None, security: Curve | None, insecure: bool) -> bool:
    """Return whether a system may dial other machines: the given one, or else one with these
    settings.
    """
    if system is not None:
        security = system.security
        insecure = system.insecure
    return security is not None or insecure


class _Connect:
    """A timer message: retry."""


class PeerLink(Actor):
    """Connects to the actor `/user/NAME` at an address, again and again, and notifies its parent.

    With keys, the system there is expected to have the name NAME too, unless the address contains
    another: "tcp://127.0.0.1:7400?peer=OTHER".
    """

    _holon_name_prefix = "link"

    def __init__(self, url: str, name: str) -> None:
        self._url = url
        self._name = name
        self._failures = 0
        self._peer: ActorRef[Any] | None = None

    def started(self) -> None:
        """Connect."""
        if self.system.security is not None and not named_peer(self._url):
            self._url = with_peer(self._url, self._name)
        self._connect()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Record that the link is up, or down."""
        match message:
            case Peer():
                address = Address(
                    message.name, f"/user/{self._name}", None, endpoint_text(self._url)
                )
                self._peer = self.system.ref(address)
                self.watch(self._peer)
                self.parent.tell(Linked(self._url, self._peer), self.ref)
            case Terminated(ref=ref, reason=reason) if ref == self._peer:
                if reason != NOT_FOUND:
                    # The actor had been reachable, so the backoff starts again from its shortest
                    # pause.
                    self._failures = 0
                else:
                    self.system._remote.address_checks.doubt(endpoint_text(self._url))
                gone = "runs there" if reason == NOT_FOUND else f"runs there any more: {reason}"
                self._retry(f"no {self._name} {gone}")
            case PipeFailed() if self.system._remote.is_busy(endpoint_text(self._url)):
                self.parent.tell(NotLinked(self._url, _BUSY, busy=True), self.ref)
                self.schedule(RETRY_S, _Connect())
            case PipeFailed(error=error):
                self._retry(error.reason if isinstance(error, NodeUnreachable) else str(error))
            case _Connect():
                self._connect()
            case _:
                self.unhandled(message)

    def _connect(self) -> None:
        self.pipe_to_self(self.system.connect(self._url, CONNECT_S))

    def _retry(self, reason: str) -> None:
        self._peer = None
        self._failures += 1
        self.parent.tell(NotLinked(self._url, reason), self.ref)
        pause_s = jittered_backoff_s(min(self._failures, 6), RETRY_S, RETRY_MAX_S, self.system.rng)
        self.schedule(pause_s, _Connect())
