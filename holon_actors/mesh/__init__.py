"""The service mesh: flows as named services, with discovery and load balancing."""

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
