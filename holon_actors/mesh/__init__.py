"""The service mesh: flows as named services, with discovery and load balancing.

A `MeshNode` serves flows, and a `Router` calls them by name. The router learns the addresses of
nodes from a *discovery* (`discovery/`). It subscribes to each node's *offers*, which list the flows
that the node serves, and keeps them in a table (`service_table.py`). For each call a *balancer*
(`balancing/`) picks a node, and `caller.py` sends the call and retries it where that is safe.

Replicas of a node share its name. An *instance* is the name of one replica.

Where to make a change:

- Whether a call is retried: `attempts.py`; for a stream, `streams.py`.
- Which node has an idempotency key after another has joined: `moved_keys.py`.
"""

from typing import TYPE_CHECKING

from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.mesh.balancing import BalancerSettings
    from holon_actors.mesh.discovery import (
        Change,
        ConsulDiscovery,
        Discovery,
        DnsDiscovery,
        DnsSettings,
        EtcdDiscovery,
        NodeAddress,
        PeerDiscovery,
        StaticDiscovery,
        ZeroconfDiscovery,
    )
    from holon_actors.mesh.errors import (
        CallTimeout,
        MeshError,
        NoHealthyEndpoint,
        ServiceNotFound,
        ServiceOverloaded,
    )
    from holon_actors.mesh.node import MeshNode, call
    from holon_actors.mesh.router import Router
    from holon_actors.serving import OutcomeUnknown, StreamNeeded
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = [
    "BalancerSettings",
    "CallTimeout",
    "Change",
    "ConsulDiscovery",
    "Discovery",
    "DnsDiscovery",
    "DnsSettings",
    "EtcdDiscovery",
    "MeshError",
    "MeshNode",
    "NoHealthyEndpoint",
    "NodeAddress",
    "OutcomeUnknown",
    "PeerDiscovery",
    "Router",
    "ServiceNotFound",
    "ServiceOverloaded",
    "StaticDiscovery",
    "StreamNeeded",
    "ZeroconfDiscovery",
    "call",
]
