"""Service discovery: how routers find nodes."""

from holon_actors.mesh.discovery.base import Change, Discovery, NodeAddress
from holon_actors.mesh.discovery.consul import ConsulDiscovery
from holon_actors.mesh.discovery.dns import DnsDiscovery
from holon_actors.mesh.discovery.dns_view import DnsSettings
from holon_actors.mesh.discovery.etcd import EtcdDiscovery
from holon_actors.mesh.discovery.peers import PeerDiscovery
from holon_actors.mesh.discovery.static import StaticDiscovery
from holon_actors.mesh.discovery.zeroconf import ZeroconfDiscovery

__all__ = [
    "Change",
    "ConsulDiscovery",
    "Discovery",
    "DnsDiscovery",
    "DnsSettings",
    "EtcdDiscovery",
    "NodeAddress",
    "PeerDiscovery",
    "StaticDiscovery",
    "ZeroconfDiscovery",
]
