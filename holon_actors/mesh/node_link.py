"""The router's actors: one that listens to discovery, and one for each node."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import (
    Actor,
    ActorError,
    ActorRef,
    NodeUnreachable,
    PipeFailed,
    Terminated,
    Timer,
)
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.reasons import NOT_FOUND
from holon_actors.actors.remote.endpoints import endpoint_text
from holon_actors.actors.remote.flow_control import tell_always
from holon_actors.actors.remote.peer import Peer
from holon_actors.mesh.balancing import Balancer, Outcome, Pick
from holon_actors.mesh.discovery.base import Change, Discovery, NodeAddress
from holon_actors.mesh.discovery.removals import WINDOW_S, RemovalLimit
from holon_actors.mesh.messages import CheckHealth, Offers, Subscribe
from holon_actors.mesh.node_actor import ACTOR_NAME
from holon_actors.mesh.service_table import BUSY, KnownNode, ServiceTable
from holon_actors.serving import Code
from holon_actors.util.backoff import jittered_backoff_s

__all__ = ["Check", "DiscoveryActor", "NodeLink"]

CONNECT_S = 2.0
RETRY_S = 0.25
RETRY_MAX_S = 5.0

_logger = logging.getLogger("holon_actors")


ABSENT_S = 0.5  # within this time a system answers that it has no node


class _Watch:
    """A timer message: listen to discovery again."""


class _Connect:
    """A timer message: try again to reach the node."""


class _Present:
    """A timer message: the actor that is watched seems to be there."""


@dataclass(frozen=True)
class Check:
    """Find out whether the node is back, for a service whose calls must not be lost."""

    balancer: Balancer
    pick: Pick


@dataclass(frozen=True)
class _Settled:
    """The node at `url` has answered, or cannot be reached for the moment."""

    url: str


@dataclass(frozen=True)
class _Remove:
    """A timer message: the node has been missing for long enough."""

    url: str


class DiscoveryActor(Actor):
    """Has a `NodeLink` for each node that discovery tells of.

    `known` is done once the first nodes have answered, or cannot be reached.
    """

    def __init__(
        self, discovery: Discovery, table: ServiceTable, known: asyncio.Future[None]
    ) -> None:
        self._discovery = discovery
        self._table = table
        self._known = known
        self._awaited: set[str] | None = None  # the first nodes that have not settled
        self._links: dict[str, ActorRef[Any]] = {}
        self._removals = RemovalLimit()
        self._leaving: dict[str, Timer] = {}  # nodes that are removed later
        self._failures = 0

    def started(self) -> None:
        """Listen to discovery."""
        self._watch()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Take in a change."""
        match message:
            case Change():
                self._on_change(message)
                self._listen()
            case _Settled(url=url):
                if self._awaited is not None:
                    self._awaited.discard(url)
                    self._check_known()
            case PipeFailed(error=StopAsyncIteration()):
                self._table.is_awaited = False
                self._check_known()  # there will be no other nodes
            case PipeFailed(error=error):
                self._on_failure(error)
            case _Watch():
                self._watch()
            case _Remove(url=url):
                self._end(url)
            case _:
                self.unhandled(message)

    def _watch(self) -> None:
        self._changes = self._discovery.watch()
        self._is_first = True
        self._listen()

    def _listen(self) -> None:
        self.pipe_to_self(anext(self._changes))

    def _on_failure(self, error: BaseException) -> None:
        """Keep the nodes that are known, and listen again after a pause."""
        _logger.warning("discovery failed, retrying: %r", error)
        self._check_known()
        self._failures += 1
        pause_s = jittered_backoff_s(self._failures, RETRY_S, RETRY_MAX_S, self.system.rng)
        self.schedule(pause_s, _Watch())

    def _on_change(self, change: Change) -> None:
        removed: Iterable[str] = change.removed
        if self._is_first:  # it has all nodes
            removed = self._links.keys() - {address.url for address in change.added}
            self._is_first = False
        self._failures = 0
        self._table.is_awaited = False
        for url in removed:
            self._remove(url)
        for address in change.added:
            if address.url in self._leaving:
                self._leaving.pop(address.url).cancel()
            link = self._links.get(address.url)
            if link is not None:
                link.tell(address)
            else:
                self._links[address.url] = self.spawn(NodeLink, address, self._table, self.ref)
        if self._awaited is None:
            self._awaited = {address.url for address in change.added}
            self._check_known()

    def _remove(self, url: str) -> None:
        if url not in self._links or url in self._leaving:
            return
        if self._removals.may_remove(len(self._links), self.system.loop.time()):
            self._end(url)
        else:
            self._leaving[url] = self.schedule(WINDOW_S, _Remove(url))

    def _end(self, url: str) -> None:
        self._leaving.pop(url, None)
        link = self._links.pop(url, None)
        if link is not None:
            self.stop_child(link)

    def _check_known(self) -> None:
        if not self._awaited and not self._known.done():
            self._known.set_result(None)


class NodeLink(Actor):
    """Keeps up the link to one node, and the table up to date with what the node tells."""

    def __init__(self, address: NodeAddress, table: ServiceTable, listener: ActorRef[Any]) -> None:
        self._table = table
        self._listener = listener
        self.node = KnownNode(
            address.url, weight=address.weight, priority=address.priority, zone=address.zone
        )
        self._failures = 0
        self._refusal = ""
        self._asking: Timer | None = None  # a node that was refused
        self._absent = False  # the system is there, and has no node
        self._subscribing: Timer | None = None

    def started(self) -> None:
        """Reach the node."""
        self.node.link = self.ref
        self._connect()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Take in offers, and the loss of the node."""
        match message:
            case Peer():
                self._subscribe(message)
            case Offers():
                self._on_offers(message)
            case NodeAddress():
                self._change(message)
            case Terminated(ref=ref, reason=reason) if ref == self.node.ref:
                self._on_lost(reason)
            case _Present():
                tell_always(self.node.ref, Subscribe(), self.ref)
            case PipeFailed(error=error):
                self._on_no_link(error)
            case _Connect():
                self._connect()
            case Check():
                self.pipe_to_self(self._check(message))
            case None:
                pass  # a check has ended
            case _:
                self.unhandled(message)

    def stopped(self) -> None:
        """Forget the node."""
        self._table.out_of_reach.pop(self.node.url, None)
        self._table.drop(self.node, self._now)

    @property
    def _now(self) -> float:
        return self.system.loop.time()

    def _connect(self) -> None:
        self.pipe_to_self(self.system.connect(self.node.url, CONNECT_S))

    def _on_lost(self, reason: str) -> None:
        self._absent = reason == NOT_FOUND
        if self._absent:
            self.system._remote.address_checks.doubt(endpoint_text(self.node.url))
        if self._subscribing is not None:
            self._subscribing.cancel()
        self._table.lost(self.node, self._now)
        if not self.node.instance:
            self._table.out_of_reach[self.node.url] = "no node runs there"
        self._retry()

    def _on_no_link(self, error: BaseException) -> None:
        url = self.node.url
        if isinstance(error, NodeUnreachable) and self.system._remote.is_busy(endpoint_text(url)):
            self._table.out_of_reach[url] = BUSY
            self._failures = 0
        else:
            self._table.out_of_reach[url] = str(error)
        self._retry()

    def _subscribe(self, peer: Peer) -> None:
        endpoint = endpoint_text(self.node.url)
        address = Address(peer.name, f"/user/{ACTOR_NAME}", None, endpoint)
        self.node.ref = self.system.ref(address)
        self.watch(self.node.ref)
        if self._absent:
            # The members of a cluster need not have nodes. Each message to one that has none would
            # become a dead letter there.
            self._subscribing = self.schedule(ABSENT_S, _Present())
        else:
            tell_always(self.node.ref, Subscribe(), self.ref)

    def _change(self, address: NodeAddress) -> None:
        """Take in new settings for the balancer. The link stays."""
        node = self.node
        node.weight, node.priority, node.zone = address.weight, address.priority, address.zone
        if node.instance:
            self._table.apply(node, Offers(node.service, node.instance, node.ready), self._now)

    def _on_offers(self, offers: Offers) -> None:
        self._table.out_of_reach.pop(self.node.url, None)
        refusal = self._table.apply(self.node, offers, self._now)
        if refusal is not None:
            self._table.out_of_reach[self.node.url] = refusal
            if refusal != self._refusal:
                _logger.warning("the node at %s is not used: %s", self.node.url, refusal)
            self._refusal = refusal
            if self._asking is not None:
                self._asking.cancel()
            self._asking = self.schedule(RETRY_MAX_S, _Connect())  # the other one may have left
        elif not self.node.connected:
            self._table.found(self.node)
            self._failures = 0
        self._settle()

    async def _check(self, check: Check) -> None:
        is_alive = False
        try:
            answered = await self.node.ref.ask(CheckHealth(), timeout=CONNECT_S)
            is_alive = answered.code == Code.OK.value
        except ActorError:
            pass  # it is not back
        finally:
            if not is_alive and self.system.is_busy(self.node.ref):
                check.balancer.report(check.pick, Outcome.IGNORED, self._now)
            else:
                check.balancer.report_health(check.pick, self._now, is_alive=is_alive)

    def _retry(self) -> None:
        """Try again after a pause that grows, and is never the same for all routers."""
        self._settle()
        self._failures += 1
        pause_s = jittered_backoff_s(self._failures, RETRY_S, RETRY_MAX_S, self.system.rng)
        self.schedule(pause_s, _Connect())

    def _settle(self) -> None:
        self._listener.tell(_Settled(self.node.url))
