"""Looks up the nodes of a name in DNS, with dnspython.

This is the only module that imports dnspython, which is an optional dependency. An SRV record gives
the port, weight and priority of a node, and a *target*: a host name that is looked up in turn.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Any

import dns.asyncresolver
import dns.exception
import dns.name
import dns.nameserver
import dns.rdatatype
import dns.resolver

from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.base import NodeAddress
from holon_actors.mesh.discovery.dns_view import DnsResponse, proportional
from holon_actors.mesh.discovery.host_port import split_host_port, tcp_url

DNS_ERRORS: tuple[type[Exception], ...] = (dns.exception.DNSException, OSError)
DNS_PORT = 53
ABSENT_S = 5.0  # the TTL that is assumed for a response without records
# A name is passed over from this many failures in a row on. A single failure is more likely a
# fault of the server, and the next records may list other ports or standby machines.
FAILURES_MIN = 3
SERVICE = dns.name.from_text("_holon._tcp", origin=None)


class DnsClient:
    """Finds the nodes of one name.

    A name such as `_holon._tcp.calc.local` is asked for its SRV records. For `calc.local` that name
    is tried first, and then `calc.local` itself. If there are no SRV records and `port` is given,
    the addresses of `calc.local` are the nodes.

    Some name servers reject or ignore a query for records that they lack, as dnsmasq does without
    an upstream server. So a name whose queries keep failing counts as one without SRV records,
    unless those records are in use.
    """

    def __init__(
        self, domain: str, nameservers: Sequence[str], port: int | None, timeout_s: float
    ) -> None:
        if not domain.strip("."):
            raise ConfigError(f"DnsDiscovery({domain!r}): the name of a service is missing")
        try:
            name = dns.name.from_text(domain)
            host = name
            while host.labels[0].startswith(b"_"):
                host = host.parent()
            self._names = [name] if host != name else [SERVICE + name, name]
        except dns.exception.DNSException as error:
            raise ConfigError(f"DnsDiscovery({domain!r}): {error}") from None
        self._host = host
        self._port = port
        self._resolver = _resolver(nameservers)
        self._resolver.lifetime = timeout_s
        self._resolver.timeout = timeout_s / 3  # for one of several tries
        # The last address of each target, which is used again if only the target's lookup fails.
        self._addresses: dict[Any, str] = {}
        self._failures: Counter[Any] = Counter()  # the failed SRV queries in a row, by name
        self._name_in_use: Any = None  # the name whose SRV records have listed the nodes

    async def ask(self) -> DnsResponse:
        """Return the nodes of the name. Raises one of `DNS_ERRORS` if the DNS does not respond."""
        skipped_errors: list[Exception] = []
        srv_response = await self._find_srv_records(skipped_errors)
        if srv_response is None:
            response = await self._ask_for_hosts()
        else:
            response = await self._services(srv_response)
        if not skipped_errors:
            return response
        if not response.nodes:
            raise skipped_errors[0]
        return DnsResponse(response.nodes, min(response.ttl_s, ABSENT_S))

    async def _find_srv_records(self, skipped_errors: list[Exception]) -> Any:
        """Return the response for the first name that has SRV records, or None. Adds the errors of
        the names that were passed over to `skipped_errors`.
        """
        for name in self._names:
            try:
                response = await self._records(name, "SRV")
            except DNS_ERRORS as error:
                self._failures[name] += 1
                if name == self._name_in_use or self._failures[name] < FAILURES_MIN:
                    raise
                skipped_errors.append(error)
                continue
            self._failures[name] = 0
            if response is not None:
                self._name_in_use = name
                return response
        self._name_in_use = None
        return None

    async def _ask_for_hosts(self) -> DnsResponse:
        if self._port is None:
            return DnsResponse(ttl_s=ABSENT_S)
        for kind in ("A", "AAAA"):  # only one kind, as a host may have both
            response = await self._records(self._host, kind)
            if response is not None:
                urls = sorted(tcp_url(record.address, self._port) for record in response.rrset)
                return DnsResponse(tuple(map(NodeAddress, urls)), _ttl_of(response))
        return DnsResponse(ttl_s=ABSENT_S)

    def explain_absence(self) -> str:
        """Return which records were asked for, for the warning that no node was found."""
        names = " or ".join(name.to_text(omit_final_dot=True) for name in self._names)
        if self._port is None:
            return f"no node in the SRV records of {names}; to use address records, pass port="
        host = self._host.to_text(omit_final_dot=True)
        return f"no node in the SRV records of {names}, or in the address records of {host}"

    async def _records(self, name: Any, kind: Any) -> Any:
        """Return the response, or None if there are no such records."""
        try:
            response = await self._resolver.resolve(name, kind, raise_on_no_answer=False)
        except dns.resolver.NXDOMAIN:
            return None
        return response if response.rrset else None

    async def _services(self, srv_response: Any) -> DnsResponse:
        # The target "." means that there is no such service.
        records = [
            record
            for record in srv_response.rrset
            if record.port and record.target != dns.name.root
        ]
        targets = list(dict.fromkeys(record.target for record in records))
        results = await asyncio.gather(*(self._address(srv_response, target) for target in targets))
        self._addresses = {
            target: address
            for target, (address, _) in zip(targets, results, strict=True)
            if address is not None
        }
        nodes = (
            NodeAddress(
                tcp_url(self._addresses[record.target], record.port),
                weight=record.weight,
                priority=record.priority,
            )
            for record in sorted(records)
            if record.target in self._addresses
        )
        ttl_s = min([_ttl_of(srv_response), *(ttl for _, ttl in results)])
        return DnsResponse(proportional(nodes), ttl_s)

    async def _address(self, srv_response: Any, target: Any) -> tuple[str | None, float]:
        """Return the address of a target, and for how long it holds. Of several it is always the
        same one: two would be one node at two addresses.
        """
        for kind in (dns.rdatatype.A, dns.rdatatype.AAAA):
            for rrset in srv_response.response.additional:
                if rrset.name == target and rrset.rdtype == kind:
                    return _first(rrset), rrset.ttl
        try:
            for kind in (dns.rdatatype.A, dns.rdatatype.AAAA):
                response = await self._records(target, kind)
                if response is not None:
                    return _first(response.rrset), _ttl_of(response)
        except DNS_ERRORS:
            return self._addresses.get(target), 0.0
        return None, ABSENT_S


def _ttl_of(response: Any) -> float:
    """Return the lowest TTL of the records, and of the aliases that have led to them."""
    return float(response.chaining_result.minimum_ttl)


def _first(rrset: Any) -> str:
    return str(min(record.address for record in rrset))


def _resolver(nameservers: Sequence[str]) -> Any:
    try:
        resolver = dns.asyncresolver.Resolver(configure=not nameservers)
        if nameservers:
            resolver.nameservers = [
                dns.nameserver.Do53Nameserver(*split_host_port(text, DNS_PORT))
                for text in nameservers
            ]
    except (dns.exception.DNSException, ValueError) as error:
        raise ConfigError(f"DnsDiscovery(nameservers={list(nameservers)}): {error}") from None
    return resolver
