"""Which nodes count after a response of the DNS, and when to ask again.

Two rules keep a router working while the DNS does not:

- A response that would remove more than half of the nodes is doubted. Most often it is a blip: an
  NXDOMAIN while a zone is reloaded, or a server that knows only some of the records. The nodes
  stay until such responses have come for `doubt_s` seconds. New nodes are used at once.
- The weights of records are taken in proportion to the highest one. Kubernetes divides 100 by the
  number of replicas, so that each change of their number would otherwise change all nodes.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, replace

from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.base import NodeAddress
from holon_actors.util.random_source import UniformSource
from holon_actors.util.wire_names import wire_named

JITTER = 0.1  # A pause is longer by up to this share, so that routers do not ask at the same time.
WEIGHT_MIN = 0.01  # A record of weight 0 gets a very small part of the calls, as RFC 2782 asks.


@wire_named("holon_actors.mesh.discovery.dns_view.DnsSettings")
@dataclass(frozen=True, kw_only=True)
class DnsSettings:
    """Limits for DNS queries. Raises `ConfigError` if a value is out of range.

    - `ttl_min_s`, `ttl_max_s`: bounds on the time between two queries, in seconds. Within them the
      records' own TTL applies. Higher values mean less load and slower updates.
    - `timeout_s`: how long a query may take, with its retries. Each try gets a third of that, so it
      must be over three times the time that the name server needs.
    - `doubt_s`: how long most of the nodes must be missing before they are removed.
    """

    ttl_min_s: float = 1.0
    ttl_max_s: float = 60.0
    timeout_s: float = 3.0
    doubt_s: float = 10.0

    def __post_init__(self) -> None:
        if not 0 < self.ttl_min_s <= self.ttl_max_s:
            raise ConfigError(
                f"DnsSettings(ttl_min_s={self.ttl_min_s}, ttl_max_s={self.ttl_max_s}): "
                "must be more than 0, and ttl_min_s must not exceed ttl_max_s"
            )
        if not (self.timeout_s > 0 and self.doubt_s >= 0):
            raise ConfigError(
                f"DnsSettings(timeout_s={self.timeout_s}, doubt_s={self.doubt_s}): "
                "must be more than 0"
            )


@dataclass(frozen=True)
class DnsResponse:
    """The nodes in a response, none for a name that does not exist, and for how long it holds."""

    nodes: tuple[NodeAddress, ...] = ()
    ttl_s: float = 0.0


class DnsView:
    """The nodes that one watcher uses."""

    def __init__(self, settings: DnsSettings) -> None:
        self._settings = settings
        self._nodes: dict[str, NodeAddress] = {}
        self._doubted_since: float | None = None

    @property
    def nodes(self) -> tuple[NodeAddress, ...]:
        """The nodes that count now."""
        return tuple(self._nodes.values())

    def take(self, response: DnsResponse, now: float) -> None:
        """Handle a response."""
        listed = {node.url: node for node in response.nodes}
        missing = sum(url not in listed for url in self._nodes)
        if 2 * missing > len(self._nodes):
            if self._doubted_since is None:
                self._doubted_since = now
            if now - self._doubted_since < self._settings.doubt_s:
                self._nodes |= listed
                return
        self._doubted_since = None
        self._nodes = listed

    def pause_s(self, response: DnsResponse, rng: UniformSource) -> float:
        """Return the time until the next question, in seconds."""
        ttl_s = min(max(response.ttl_s, self._settings.ttl_min_s), self._settings.ttl_max_s)
        return ttl_s * (1 + JITTER * rng.random())


def proportional(nodes: Iterable[NodeAddress]) -> tuple[NodeAddress, ...]:
    """Return nodes with the weights of their records in proportion to the highest one of the same
    priority, which becomes 1.
    """
    nodes = tuple(nodes)
    highest: defaultdict[int, float] = defaultdict(float)
    for node in nodes:
        highest[node.priority] = max(highest[node.priority], node.weight)
    scaled = []
    for node in nodes:
        weight = 1.0
        if highest[node.priority]:
            weight = max(WEIGHT_MIN, node.weight / highest[node.priority])
        scaled.append(replace(node, weight=weight))
    return tuple(scaled)
