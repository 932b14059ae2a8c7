"""Discovery through multicast DNS in the local network, without any server.

Nodes respond to a watcher one by one, and nothing marks the last response. So a watcher waits a
moment before it reports the first nodes. The protocol itself is in `zeroconf_client.py`.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.following import NodeSets, follow

if TYPE_CHECKING:
    from holon_actors.mesh.discovery.zeroconf_client import Announced


LOOPBACK = ("127.0.0.1",)
FIRST_S = 2.0  # how long the first nodes may take; responses may be held back for a second
QUIET_S = 0.3  # the responses to one question come within this time


class ZeroconfDiscovery:
    """Finds the nodes in the local network that announce themselves by multicast DNS.

    - `interfaces`: the addresses of this machine to use, such as `["192.168.1.5"]`. By default only
      loopback, which finds the nodes on this machine. It logs and skips any other that it hears.
    - `service_type`: separates the nodes of different systems in one network.

    Raises `ConfigError` if an argument is malformed, and `MissingExtra` without zeroconf.

    A killed node stays listed for up to 75 minutes, but gets no calls.

    A local node whose `advertise=` is an IP address that the machine lacks counts as one of another
    machine.

    - Give each machine its own host name, or each node its own `instance=`. Two nodes of one name
      may be listed as one.
    - On a machine with several networks, a router may also list the nodes of a network that is not
      in its `interfaces=`. Use `service_type=` to keep them apart.
    """

    def __init__(
        self, *, interfaces: Sequence[str] = LOOPBACK, service_type: str = "_holon._tcp"
    ) -> None:
        try:
            from holon_actors.mesh.discovery import (  # noqa: PLC0415  # an extra
                zeroconf_client,
            )
        except ImportError as error:
            raise MissingExtra("mesh", "ZeroconfDiscovery") from error
        if isinstance(interfaces, str):
            interfaces = [interfaces]
        try:
            self._interfaces = tuple(str(ip_address(interface)) for interface in interfaces)
        except ValueError as error:
            raise ConfigError(f"ZeroconfDiscovery(interfaces=...): {error}") from None
        if not self._interfaces:
            raise ConfigError("ZeroconfDiscovery(interfaces=[]): pass at least one address")
        if not re.fullmatch(r"_(?=.{1,15}\.)[a-z0-9]+(-[a-z0-9]+)*\._(tcp|udp)", service_type):
            raise ConfigError(
                f"ZeroconfDiscovery(service_type={service_type!r}): expected something like "
                '"_holon._tcp", of up to 15 letters, digits and hyphens'
            )
        self._type = f"{service_type}.local."
        self._client = zeroconf_client
        self._announced: dict[str, Announced] = {}  # by address

    def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        return follow(self._read, self._client.ZEROCONF_ERRORS, "multicast DNS")

    async def _read(self) -> NodeSets:
        async with self._client.browse(self._interfaces, self._type) as browsing:
            with suppress(TimeoutError):
                async with asyncio.timeout(FIRST_S):
                    await browsing.wait_changed()
                    await asyncio.sleep(QUIET_S)
            while True:
                yield await browsing.resolve()
                await browsing.wait_changed()

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """See `Discovery`. Raises `ConfigError` if others cannot reach the node by TCP, and
        `OSError` if multicast DNS cannot be used on this machine, or it lacks one of `interfaces`.
        """
        await self.withdraw(node)
        announced = self._client.Announced(self._interfaces, self._type, node, service, instance)
        await announced.start()
        self._announced[node.url] = announced

    async def withdraw(self, node: NodeAddress) -> None:
        """See `Discovery`."""
        announced = self._announced.pop(node.url, None)
        if announced is not None:
            await announced.end()
