"""Converts a node to the strings that a registry keeps beside its address, and back.

These strings are the node's *facts*: its name, instance, weight, priority, zone and the name in its
key. Anybody may have written an entry of a registry, so reading checks everything and skips what is
malformed.
"""

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, urlsplit

from holon_actors.actors.errors import InvalidAddress
from holon_actors.actors.remote.endpoints import findable_endpoint, named_peer
from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.base import NodeAddress


def facts_of(node: NodeAddress, service: str, instance: str) -> dict[str, str]:
    """Return what a registry keeps beside the address of a node."""
    return {
        "service": service,
        "instance": instance,
        "weight": repr(node.weight),
        "priority": str(node.priority),
        "zone": node.zone,
        "peer": named_peer(node.url),
    }


def node_of(url: Any, facts: Mapping[str, Any]) -> NodeAddress | None:
    """Return the node at `url`, or None if that or a fact is malformed. Facts may be missing."""
    try:
        if facts.get("peer"):
            url = with_peer(url, str(facts["peer"]))
        findable_endpoint(url)
        weight = float(facts.get("weight") or 1.0)
        priority = int(facts.get("priority") or 0)
    except AttributeError, InvalidAddress, TypeError, ValueError:
        return None
    if not 0 < weight < float("inf"):
        return None
    return NodeAddress(url, weight, priority, str(facts.get("zone") or ""))


def with_peer(url: str, name: str) -> str:
    """Return an endpoint with the name that the key of its node was made for."""
    return f"{url.partition('?')[0]}?peer={quote(name, safe='')}"


def tcp_parts(url: str, discovery: str) -> tuple[str, int]:
    """Return host and port of a node. Raises `ConfigError` if others cannot reach it by TCP."""
    parts = urlsplit(url)
    if parts.scheme != "tcp" or not parts.hostname or not parts.port:
        raise ConfigError(f"{discovery}: {url} has no TCP port that others could reach")
    return parts.hostname, parts.port
