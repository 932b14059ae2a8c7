"""Announces and finds nodes as services of multicast DNS, with python-zeroconf.

This is the only module that imports python-zeroconf, which is an optional dependency. *Browsing*
reports only the names of services. Each new name is then *resolved* to an address and properties.
"""

import asyncio
import hashlib
import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager, suppress

from zeroconf import Error, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from holon_actors.mesh.discovery import zeroconf_addresses
from holon_actors.mesh.discovery.base import NodeAddress
from holon_actors.mesh.discovery.following import SourceFailed
from holon_actors.mesh.discovery.host_port import tcp_url
from holon_actors.mesh.discovery.node_facts import facts_of, node_of, tcp_parts
from holon_actors.mesh.discovery.zeroconf_addresses import OwnAddress, read_own_addresses

# A RuntimeError means that an interface with an IPv6 address is not there.
ZEROCONF_ERRORS: tuple[type[Exception], ...] = (OSError, Error, RuntimeError)
RESOLVE_MS = 1500  # How long resolving a name may take. A later response arrives as a change.
# A node announces itself again after this time. The library does so only in its first second, and
# its browser soon stops asking, so a node whose link was down then would stay unknown.
REPEAT_S = 30.0
# The known nodes are read from the library's cache again after this time. The library reports
# neither that a record has expired, nor that one has returned which it still has in its cache.
REREAD_S = 5.0
LABEL_MAX = 63  # The most bytes in one part of a name.
FACT_MAX = 200  # The most bytes in a string. With its key, it has to fit into 255.

_logger = logging.getLogger("holon_actors")


class MissingInterface(SourceFailed, OSError):
    """An address in `interfaces` is not one of this machine."""


class Browsing:
    """The services of one type that are there."""

    def __init__(self, zeroconf: Zeroconf, service_type: str, interfaces: Sequence[str]) -> None:
        self._zeroconf = zeroconf
        self._interfaces = interfaces
        self._type = service_type
        self._nodes: dict[str, NodeAddress] = {}  # by name of the service
        self._unresolved: dict[str, None] = {}
        self._skipped: set[str] = set()  # the services of other machines that have been logged
        self._changed = asyncio.Event()
        self._clock = asyncio.get_running_loop().time
        self._reread_at = self._clock() + REREAD_S

    def note(
        self, zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange
    ) -> None:
        """Handle a change. The names of the arguments are zeroconf's."""
        if state_change is ServiceStateChange.Removed:
            self._nodes.pop(name, None)
            self._unresolved.pop(name, None)
            self._skipped.discard(name)
        else:
            self._unresolved[name] = None
        self._changed.set()

    async def wait_changed(self) -> None:
        """Wait until the nodes may have changed since the last call of `resolve`."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._reread_at):
                await self._changed.wait()

    async def resolve(self) -> tuple[NodeAddress, ...]:
        """Return the nodes, after asking for what is not known of the new ones."""
        self._changed.clear()
        names = tuple(self._unresolved)
        infos = [AsyncServiceInfo(self._type, name) for name in names]
        resolved = await asyncio.gather(
            *(info.async_request(self._zeroconf, RESOLVE_MS) for info in infos)
        )
        own_addresses = read_own_addresses()
        for name, info, is_resolved in zip(names, infos, resolved, strict=True):
            if name not in self._unresolved:
                continue  # removed in the meantime
            del self._unresolved[name]
            if is_resolved:
                self._store(name, info, own_addresses)
        if self._clock() >= self._reread_at:
            self._reread(own_addresses)
        return tuple(self._nodes.values())

    def _reread(self, own_addresses: Sequence[OwnAddress]) -> None:
        self._reread_at = self._clock() + REREAD_S
        for name in tuple(self._nodes):
            info = AsyncServiceInfo(self._type, name)
            if info.load_from_cache(self._zeroconf):
                self._store(name, info, own_addresses)

    def _store(
        self, name: str, info: AsyncServiceInfo, own_addresses: Sequence[OwnAddress]
    ) -> None:
        """Record the node that a resolved service describes."""
        announced = info.parsed_scoped_addresses()
        if not announced or not info.port:
            return
        address = zeroconf_addresses.choose_address(announced, self._interfaces, own_addresses)
        if address is None:
            self._skip(name, announced)
            return
        node = node_of(tcp_url(address, info.port), info.decoded_properties)
        if node is not None:
            self._nodes[name] = node

    def _skip(self, name: str, announced: Sequence[str]) -> None:
        self._nodes.pop(name, None)
        if name in self._skipped:
            return
        self._skipped.add(name)
        _logger.warning(
            "ZeroconfDiscovery skips the node %r at %s, as it looks only on this machine. To use"
            " that node, pass this machine's address in its network, as interfaces=[ADDRESS] or"
            " --discovery zeroconf:ADDRESS",
            name.removesuffix(f".{self._type}"),
            ", ".join(announced),
        )


@asynccontextmanager
async def browse(interfaces: Sequence[str], service_type: str) -> AsyncGenerator[Browsing]:
    """Look for services during the block."""
    async with _connect(interfaces) as connection:
        browsing = Browsing(connection.zeroconf, service_type, interfaces)
        browser = AsyncServiceBrowser(connection.zeroconf, service_type, handlers=[browsing.note])
        try:
            yield browsing
        finally:
            await browser.async_cancel()


def _connect(interfaces: Sequence[str]) -> AsyncZeroconf:
    """Open the sockets. Raises one of `ZEROCONF_ERRORS`."""
    try:
        return AsyncZeroconf(interfaces=list(interfaces))
    except (OSError, RuntimeError) as error:
        missing = zeroconf_addresses.find_missing(interfaces, read_own_addresses())
        if not missing:
            raise
        raise MissingInterface(
            f"ZeroconfDiscovery(interfaces=...): this machine has no address {', '.join(missing)}"
        ) from error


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
        self._interfaces = interfaces
        addresses = zeroconf_addresses.list_announced(host, interfaces)
        problem = zeroconf_addresses.explain_unreachable(addresses, interfaces)
        if problem is not None:
            _logger.warning("ZeroconfDiscovery: the node %r is only local: %s", instance, problem)
        # The addresses are records of a host name. If that name stayed the same, a cache would mix
        # them with those that the node had before it was killed.
        digest = hashlib.sha256(repr((instance, addresses, port)).encode()).hexdigest()[:16]
        self._info = AsyncServiceInfo(
            service_type,
            f"{_label(instance)}.{service_type}",
            port=port,
            properties={key: _cut(value, FACT_MAX) for key, value in facts.items()},
            parsed_addresses=addresses,
            server=f"holon-{digest}.local.",
        )
        self._connection: AsyncZeroconf | None = None

    async def start(self) -> None:
        """Announce the node. Raises one of `ZEROCONF_ERRORS`."""
        self._connection = _connect(self._interfaces)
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
