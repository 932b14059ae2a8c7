"""Which nodes offer which flows, and a balancer for each service that was called.

A change of one node costs what that node offers, however many services and nodes there are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any

from holon_actors.flows import FlowInputError
from holon_actors.flows.inputs import Parameters, bind_input
from holon_actors.flows.stages import is_durable
from holon_actors.mesh.balancing import Balancer, Endpoint
from holon_actors.mesh.messages import Offer, Offers
from holon_actors.runtime import RetryBudget
from holon_actors.runtime.recovery import RetryLedger
from holon_actors.serving import Code, FlowStatistics, ServedFlow
from holon_actors.serving.catalog import hints_digest
from holon_actors.serving.parameters import (
    entry_parameters,
    match_of,
    parameters_as_list,
    parameters_from_list,
)

_STEP = 0.1
_SAMPLE = 20  # calls, before there is an estimate
_LEAST_S = 1e-6  # from nothing no relative step leads up

BUSY = "the node is busy, and has not responded yet"  # in `ServiceTable.out_of_reach`
_UNKNOWN_S = 0.1
_MISSED_MAX = 1_000


# What a node reports of its flows, and what a router makes of it.


def offer_of(served: ServedFlow) -> Offer:
    """Return what callers have to know of a flow."""
    parameters = entry_parameters(served.flow)
    return Offer(
        served.name,
        served.version,
        served.tags,
        served.idempotent,
        served.flow.meta.at_most_once,
        None if parameters is None else parameters_as_list(parameters),
        is_durable(served.flow),
        hints_digest(served.flow),
    )


def parameters_of(offer: Offer) -> Parameters | None:
    """Return the parameters that input is checked against before it is sent, if there are any. What
    another version reports about them, the node has to check itself.
    """
    return parameters_from_list(offer.parameters)


# The time within which a certain share of recent calls ended, without keeping their latencies.
#
# Each call moves the estimate by a small step: up if the call took longer, else down. The steps are
# such that up and down cancel each other out at the wanted share. They are relative to the
# estimate, as flows take from microseconds to minutes. After an incident in which all calls were
# slow, some hundred quick ones bring the estimate down again.


class LatencyQuantile:
    """Estimates a quantile of the latencies of one flow."""

    __slots__ = ("_down", "_first", "_share", "_up", "_value_s")

    def __init__(self, share: float) -> None:
        self._share = share
        self._up = 1 + _STEP * share
        self._down = 1 - _STEP * (1 - share)
        self._first: list[float] | None = []
        self._value_s = 0.0

    def observe(self, latency_s: float) -> None:
        """Record the latency of a call that has ended."""
        if self._first is not None:
            self._start(self._first, latency_s)
        elif latency_s > self._value_s:
            self._value_s *= self._up
        elif self._value_s > _LEAST_S:
            self._value_s *= self._down

    def _start(self, first: list[float], latency_s: float) -> None:
        first.append(latency_s)
        if len(first) == _SAMPLE:
            self._value_s = max(_LEAST_S, sorted(first)[int(self._share * _SAMPLE)])
            self._first = None

    def value_s(self, unknown_s: float) -> float:
        """Return the estimate in seconds, or `unknown_s` after too few calls."""
        return self._value_s if self._first is None else unknown_s


@dataclass(eq=False)
class KnownNode:
    """A node that discovery has reported. Without `instance` it has not replied yet."""

    url: str
    weight: float = 1.0
    priority: int = 0
    zone: str = ""
    service: str = ""
    instance: str = ""
    ready: bool = False
    connected: bool = False
    ref: Any = None  # the reference to its actor
    link: Any = None  # and to our actor for it
    offers: dict[str, dict[str | None, Offer]] = field(default_factory=dict)  # flow, version


@dataclass(eq=False, slots=True)
class Service:
    """What callers ask for: a flow's name, perhaps of one node's service, and a version or any."""

    name: str  # as callers have it
    flow: str
    node_service: str | None
    version: str | None
    balancer: Balancer
    # What calls may be made again, hedges included. All names and versions of a flow share it.
    retries: RetryLedger
    # By instance, each with its newest version last.
    offers: dict[str, list[tuple[Offer, Parameters | None]]] = field(default_factory=dict)
    is_offered: bool = False  # there are offers
    # What follows from the offers, counted, as each call asks for it.
    inputs: Counter[Parameters | None] = field(default_factory=Counter)
    once: int = 0  # offers of flows that must not run again
    durable: int = 0  # offers of flows that run as jobs
    statistics: FlowStatistics = field(default_factory=FlowStatistics)
    _half: LatencyQuantile = field(default_factory=lambda: LatencyQuantile(0.5))
    _most: LatencyQuantile = field(default_factory=lambda: LatencyQuantile(0.95))

    @property
    def half_s(self) -> float:
        """The time within which half of the calls get a reply, or 0 if it is not known yet."""
        return self._half.value_s(0.0)

    @property
    def most_s(self) -> float:
        """The time within which nearly all calls get a reply."""
        return self._most.value_s(_UNKNOWN_S)

    def count(self, code: Code, took_s: float) -> None:
        """Count a call that got a reply."""
        self.statistics.count(code, took_s)
        self._half.observe(took_s)
        self._most.observe(took_s)

    @property
    def at_most_once(self) -> bool:
        """True if the flow must not run again after the loss of a node."""
        return self.once > 0

    def put(self, instance: str, offers: Sequence[Offer]) -> None:
        """Add or replace the versions that an instance offers."""
        self.discard(instance)
        self.offers[instance] = [(offer, parameters_of(offer)) for offer in offers]
        self.is_offered = True
        for offer, parameters in self.offers[instance]:
            self.inputs[parameters] += 1
            self.once += offer.at_most_once
            self.durable += bool(offer.durable)

    def discard(self, instance: str) -> None:
        """Forget what an instance offers."""
        for offer, parameters in self.offers.pop(instance, ()):
            self.once -= offer.at_most_once
            self.durable -= bool(offer.durable)
            self.inputs[parameters] -= 1
            if not self.inputs[parameters]:
                del self.inputs[parameters]
        self.is_offered = bool(self.offers)

    def check_input(self, data: Any) -> None:
        """Raise `FlowInputError` if no version has the parameters for an input."""
        errors = []
        for parameters in self.inputs:
            try:
                if parameters is not None:
                    bind_input(self.flow, parameters, data)
            except FlowInputError as error:
                errors.append(error)
            else:
                return
        raise errors[0]

    def best_offers(self, data: Any, rejected: Sequence[Offer | str] = ()) -> dict[str, Offer]:
        """Return the offers that match an input best, by instance. `rejected` has the offers and
        instances to leave out. A version that would ignore the input does not replace those.
        """
        matches = {parameters: match_of(parameters, data) for parameters in self.inputs}
        least = 2 if max(matches.values(), default=0) > 1 else 1
        ranked: dict[int, dict[str, Offer]] = {0: {}}
        for instance, offers in self.offers.items():
            for offer, parameters in offers:
                match = matches[parameters]
                if match >= least and offer not in rejected and instance not in rejected:
                    ranked.setdefault(match, {})[instance] = offer
        return ranked[max(ranked)]

    def fits(self, node: KnownNode, offer: Offer) -> bool:
        """True if a call may go to this node, which offers the flow."""
        return self.version in (None, offer.version) and self.node_service in (None, node.service)


class ServiceTable:
    """The nodes that one router knows."""

    def __init__(
        self, make_balancer: Callable[[], Balancer], budget: RetryBudget | None = None
    ) -> None:
        self._make_balancer = make_balancer
        self._budget = budget or RetryBudget()
        self.nodes: dict[str, KnownNode] = {}  # by instance
        self.is_awaited = True  # until discovery has reported its first result
        self.out_of_reach: dict[str, str] = {}  # why nodes have not replied yet, by address
        self.is_fixed = False  # the nodes are a fixed list, and none has withdrawn a flow
        self._missed: dict[str, float] = {}  # by name: see `missing_s`
        self._nodes_of: dict[str, dict[KnownNode, None]] = {}  # by flow
        self._services: dict[str | tuple[str, str], Service] = {}  # by what `_key` returns
        self._by_flow: dict[str, list[Service]] = {}

    # --- nodes ---

    def apply(self, node: KnownNode, change: Offers, now: float) -> str | None:
        """Record a node's offers. Returns why they are rejected, or None."""
        other = self.nodes.get(change.instance)
        if other is not None and other is not node and other.connected:
            return f"{other.url} has the same instance name {change.instance!r}"
        if other is not None and other is not node:
            self.drop(other, now)
        if node.instance and node.instance != change.instance:
            self.drop(node, now)
        node.service, node.instance, node.ready = change.service, change.instance, change.ready
        self.nodes[node.instance] = node
        changed = set(node.offers) if change.complete else {flow for flow, _ in change.removed}
        if change.removed or (change.complete and node.offers):
            self._note_withdrawal()
        if change.complete:
            node.offers.clear()
        for flow, version in change.removed:
            node.offers.get(flow, {}).pop(version, None)
        for offer in change.added:
            node.offers.setdefault(offer.flow, {})[offer.version] = offer
            changed.add(offer.flow)
            self._nodes_of.setdefault(offer.flow, {})[node] = None
        self._refresh(node, changed or set(node.offers), now)
        return None

    def drop(self, node: KnownNode, now: float) -> None:
        """Forget a node that discovery has no more."""
        flows = set(node.offers)
        self._note_withdrawal()
        node.offers.clear()
        self._refresh(node, flows, now)
        if self.nodes.get(node.instance) is node:
            del self.nodes[node.instance]

    def _note_withdrawal(self) -> None:
        self.is_fixed = False
        self._missed.clear()

    def lost(self, node: KnownNode, now: float) -> None:
        """Send nothing to a node whose link is down, for a while."""
        node.connected = False
        for service in self._services_of(node):
            service.balancer.lose(node.instance, now)

    def found(self, node: KnownNode) -> None:
        """Use a node again whose link is up."""
        node.connected = True
        for service in self._services_of(node):
            service.balancer.find(node.instance)

    def _services_of(self, node: KnownNode) -> Iterable[Service]:
        if len(node.offers) > len(self._services):
            return [s for s in self._services.values() if node.instance in s.offers]
        return [
            service
            for flow in node.offers
            for service in self._by_flow.get(flow, ())
            if node.instance in service.offers
        ]

    def _refresh(self, node: KnownNode, flows: Iterable[str], now: float) -> None:
        """Bring the services of some flows up to date with one node."""
        for flow in flows:
            if not node.offers.get(flow):
                node.offers.pop(flow, None)
                self._nodes_of.get(flow, {}).pop(node, None)
            for service in self._by_flow.get(flow, ()):
                self._place(service, node, now)
            if not self._nodes_of.get(flow, True):
                del self._nodes_of[flow]
                for service in self._by_flow.pop(flow, ()):
                    del self._services[_key(service.name, service.version)]

    def _place(self, service: Service, node: KnownNode, now: float) -> None:
        offered = node.offers.get(service.flow, {}).values()
        offers = [offer for offer in offered if service.fits(node, offer)]
        if offers and node.ready:
            service.put(node.instance, offers)
            endpoint = Endpoint(node.instance, node.url, node.weight, node.priority, node.zone)
            service.balancer.update([endpoint], [], now)
        elif node.instance in service.offers:
            service.discard(node.instance)
            service.balancer.update([], [node.instance], now)

    # --- services ---

    def service(self, name: str, version: str | None, now: float) -> Service | None:
        """Return a service by the name that callers use: that of a flow, or `node/flow`. None if
        no node offers it.
        """
        known = self._services.get(name if version is None else (name, version))
        if known is None:
            known = self._made(name, version, now)
        return known if known is not None and known.is_offered else None

    def missing_s(self, name: str, now: float) -> float:
        """Note a call of a service that no node offers. Returns the time since the first such call,
        or infinity if no node is expected to start.
        """
        is_complete = not self.out_of_reach and all(
            node.connected and node.ready and node.offers for node in self.nodes.values()
        )
        if self.is_fixed and is_complete:
            return inf
        if len(self._missed) >= _MISSED_MAX:
            self._missed.clear()
        return now - self._missed.setdefault(name, now)

    def _made(self, name: str, version: str | None, now: float) -> Service | None:
        """Make a service at its first call. Names that nobody offers leave nothing behind."""
        node_service, flow = self._parsed(name)
        if flow not in self._nodes_of:
            return None
        others = self._by_flow.get(flow)
        retries = others[0].retries if others else RetryLedger(self._budget)
        made = Service(name, flow, node_service, version, self._make_balancer(), retries)
        for node in self._nodes_of[flow]:
            self._place(made, node, now)
        if not made.offers:
            return None
        self._services[_key(name, version)] = made
        self._by_flow.setdefault(flow, []).append(made)
        return made

    def _parsed(self, name: str) -> tuple[str | None, str]:
        """Return the service of a node, or None, and the name of the flow."""
        if name in self._nodes_of:
            return None, name
        node_service, _, flow = name.partition("/")
        return node_service, flow

    def callable_as(self, flow: str) -> Sequence[Service]:
        """Return the services under which a flow was called: by several names, or in versions."""
        return self._by_flow.get(flow, ())

    def versions(self, name: str) -> list[str | None]:
        """Return the versions of a service that nodes offer. None stands for flows without one."""
        flow = self._parsed(name)[1]
        nodes = self._nodes_of.get(flow, ())
        found = {version for node in nodes for version in node.offers[flow]}
        return sorted(found, key=lambda version: version or "")

    def ending(self, name: str, version: str | None) -> list[str]:
        """Return the addresses of nodes that offer a service, but take no more calls."""
        node_service, flow = self._parsed(name)
        return [
            node.url
            for node in self._nodes_of.get(flow, ())
            if node_service in (None, node.service)
            and any(version in (None, offered) for offered in node.offers[flow])
        ]

    @property
    def flows(self) -> list[str]:
        """The names of all flows that nodes offer."""
        return sorted(self._nodes_of)


def _key(name: str, version: str | None) -> str | tuple[str, str]:
    return name if version is None else (name, version)
