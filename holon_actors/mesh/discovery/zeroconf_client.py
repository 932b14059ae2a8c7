"""Announces and finds nodes as services of multicast DNS, with python-zeroconf.

This is the only module that imports python-zeroconf, which is an optional dependency. *Browsing*
reports only the names of services. Each new name is then *resolved* to an address and properties.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from ipaddress import ip_address
from typing import Any

from zeroconf import Error, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from holon_actors.mesh.discovery.base import NodeAddress
from holon_actors.mesh.discovery.host_port import tcp_url
from holon_actors.mesh.discovery.node_facts import facts_of, node_of, tcp_parts

# A RuntimeError means that an interface with an IPv6 address is not there.
ZEROCONF_ERRORS: tuple[type[Exception], ...] = (OSError, Error, RuntimeError)
RESOLVE_MS = 1500  # How long resolving a name may take. A later response arrives as a change.
# A node announces itself again after this time. The library does so only in its first second, and
# its browser soon stops asking, so a node whose link was down then would stay unknown.
REPEAT_S = 30.0
LABEL_MAX = 63  # The most bytes in one part of a name.
FACT_MAX = 200  # The most bytes in a string. With its key, it has to fit into 255.


class Browsing:
    """The services of one type that are there."""

    def __init__(self, zeroconf: Zeroconf, service_type: str) -> None:
        self._zeroconf = zeroconf
        self._type = service_type
        self._nodes: dict[str, NodeAddress] = {}  # by name of the service
        self._unresolved: dict[str, None] = {}
        self._changed = asyncio.Event()

    def note(
        self, zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange
    ) -> None:
        """Handle a change. The names of the arguments are zeroconf's."""
        if state_change is ServiceStateChange.Removed:
            self._nodes.pop(name, None)
            self._unresolved.pop(name, None)
        else:
            self._unresolved[name] = None
        self._changed.set()

    async def wait_changed(self) -> None:
        """Wait for a change since the last call of `resolve`."""
        await self._changed.wait()

    async def resolve(self) -> tuple[NodeAddress, ...]:
        """Return the nodes, after asking for what is not known of the new ones."""
        self._changed.clear()
        names = tuple(self._unresolved)
        infos = [AsyncServiceInfo(self._type, name) for name in names]
        resolved = await asyncio.gather(
            *(info.async_request(self._zeroconf, RESOLVE_MS) for info in infos)
        )
        for name, info, is_resolved in zip(names, infos, resolved, strict=True):
            if name not in self._unresolved:
                continue  # removed in the meantime
            del self._unresolved[name]
            node = _node_of(info) if is_resolved else None
            if node is not None:
                self._nodes[name] = node
        return tuple(self._nodes.values())


@asynccontextmanager
async def browse(interfaces: Sequence[str], service_type: str) -> AsyncGenerator[Browsing, None]:
    """Look for services during the block."""
    async with AsyncZeroconf(interfaces=list(interfaces)) as connection:
        browsing = Browsing(connection.zeroconf, service_type)
        browser = AsyncServiceBrowser(connection.zeroconf, service_type, handlers=[browsing.note])
        try:
            yield browsing
        finally:
            await browser.async_cancel()


class Announced:
    """A node that others find, from `start` to `end`."""

    def __init__(
        self,
        interfaces: Sequence[str],
        service_type: str,
        node: NodeAddress,
        service: str,
        instance: str,
    ) -> None:
        host, port = tcp_parts(node.url, "ZeroconfDiscovery")
        facts = facts_of(node, service, instance)
        self._interfaces = list(interfaces)
        self._info = AsyncServiceInfo(
            service_type,
            f"{_label(instance)}.{service_type}",
            port=port,
            properties={key: _cut(value, FACT_MAX) for key, value in facts.items()},
            parsed_addresses=_addresses(host, interfaces),
        )
        self._connection: AsyncZeroconf | None = None

    async def start(self) -> None:
        """Announce the node. Raises one of `ZEROCONF_ERRORS`."""
        self._connection = AsyncZeroconf(interfaces=self._interfaces)
        try:
            # The call returns an awaitable, which is done once the announcement has been repeated.
            self._broadcasts = await self._connection.async_register_service(
                self._info, allow_name_change=True
            )
        except BaseException:
            await self._connection.async_close()
            raise
        self._repeating = asyncio.create_task(self._repeat(self._connection))

    async def _repeat(self, connection: AsyncZeroconf) -> None:
        while True:
            await asyncio.sleep(REPEAT_S)
            broadcasts = await connection.async_update_service(self._info)
            await broadcasts

    async def end(self) -> None:
        """Notify others that the node is gone."""
        assert self._connection is not None
        self._repeating.cancel()
        try:
            await asyncio.wait([self._repeating])
            await self._broadcasts
        finally:
            await self._connection.async_close()


def _label(instance: str) -> str:
    """Return an instance's name as one part of a DNS name."""
    printable = "".join(char if char.isprintable() else "-" for char in instance)
    label = printable.replace(".", "-")
    if len(label.encode()) <= LABEL_MAX:
        return label
    # The digest keeps long names apart that start alike.
    digest = hashlib.sha256(instance.encode()).hexdigest()[:12]
    return f"{_cut(label, LABEL_MAX - 13)}-{digest}"


def _cut(text: str, bytes_max: int) -> str:
    return text.encode()[:bytes_max].decode(errors="ignore")


def _addresses(host: str, interfaces: Sequence[str]) -> list[str]:
    """Return the addresses of a node. The name of a host means little to others, who may not be
    able to look it up: the node is then at the interfaces that it is announced on.
    """
    try:
        return [str(ip_address(host))]
    except ValueError:
        return list(interfaces)


def _node_of(info: Any) -> NodeAddress | None:
    # IPv4 addresses sort first.
    addresses = sorted(
        info.parsed_scoped_addresses(), key=lambda address: (":" in address, address)
    )
    if not addresses or not info.port:
        return None
    return node_of(tcp_url(addresses[0], info.port), info.decoded_properties)
