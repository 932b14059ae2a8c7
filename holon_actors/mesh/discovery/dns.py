"""Discovery through DNS records, which someone else, such as Kubernetes, maintains.

DNS sends no notifications, so a watcher polls. `dns_client.py` makes the queries, and `dns_view.py`
decides which nodes count after a response, and when to ask again.
"""

import asyncio
import logging
import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.dns_view import DnsSettings, DnsView
from holon_actors.mesh.discovery.following import NodeSets, follow
from holon_actors.mesh.discovery.node_facts import with_peer

_logger = logging.getLogger("holon_actors")


class DnsDiscovery:
    """Finds the nodes in the SRV records of a name:
    `DnsDiscovery("_holon._tcp.calc.services.local")`.

    For a name without a service, such as `calc.services.local`, it asks for the SRV records of
    `_holon._tcp.calc.services.local` first, and then for those of the name itself. It warns
    whenever no node is left.

    - `nameservers`: the servers to query, such as `["127.0.0.1:5353"]`; by default those of this
      machine.
    - `port`: the port of the nodes if the name has only A or AAAA records.
    - `peer`: the name that the nodes' key was created for, if they have keys.
    - `settings`: how often to query.

    The records' TTL decides when the query is repeated. While DNS does not respond, the known nodes
    stay in use. Raises `ConfigError` if the name or a nameserver is malformed, and `MissingExtra`
    without dnspython.

    Some name servers reject or ignore queries for SRV records that they lack. After three such
    failures in a row, a router treats those records as missing, and tries the name itself or its
    address records.
    """

    def __init__(
        self,
        domain: str,
        *,
        nameservers: Sequence[str] = (),
        port: int | None = None,
        peer: str | None = None,
        settings: DnsSettings | None = None,
    ) -> None:
        try:
            from holon_actors.mesh.discovery import dns_client  # noqa: PLC0415  # an extra
        except ImportError as error:
            raise MissingExtra("mesh", "DnsDiscovery") from error
        if port is not None and not 0 < port < 65536:
            raise ConfigError(f"DnsDiscovery(port={port}): must be from 1 to 65535")
        if isinstance(nameservers, str):
            nameservers = [nameservers]
        self._settings = settings or DnsSettings()
        self._domain = domain
        self._peer = peer
        self._errors = dns_client.DNS_ERRORS
        self._client = dns_client.DnsClient(domain, nameservers, port, self._settings.timeout_s)

    def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        view = DnsView(self._settings)
        return follow(lambda: self._read(view), self._errors, f"the DNS lookup of {self._domain}")

    async def _read(self, view: DnsView) -> NodeSets:
        rng = random.Random()  # noqa: S311  # only for jitter
        has_warned = False
        while True:
            response = await self._client.ask()
            view.take(response, asyncio.get_running_loop().time())
            if not view.nodes and not has_warned:
                _logger.warning("DNS discovery found %s", self._client.explain_absence())
            has_warned = not view.nodes
            yield [self._add_peer_name(node) for node in view.nodes]
            await asyncio.sleep(view.pause_s(response, rng))

    def _add_peer_name(self, node: NodeAddress) -> NodeAddress:
        return node if self._peer is None else replace(node, url=with_peer(node.url, self._peer))

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """Do nothing: the DNS operator, such as Kubernetes, creates the records."""

    async def withdraw(self, node: NodeAddress) -> None:
        """Do nothing."""
