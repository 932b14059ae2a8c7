"""Nodes that are found by multicast DNS, on the loopback interface."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterable
from itertools import count

import pytest
from zeroconf import Zeroconf

from holon_actors import ConfigError
from holon_actors.mesh import NodeAddress, ZeroconfDiscovery
from holon_actors.mesh.discovery import zeroconf_client
from tests.mesh.discovery.conformance import Announcing, Changing, Source, Watcher, nodes
from tests.support.waiting import until

pytestmark = pytest.mark.system

numbers = count()
ELSEWHERE = "203.0.113.77"  # An address that is reserved for documentation. Nothing is sent to it.


class Neighbours:
    """Nodes that announce themselves under a type of their own, as tests run side by side."""

    def __init__(self) -> None:
        self.type = f"_h{os.getpid()}-{next(numbers)}._tcp"
        self.announced: dict[str, NodeAddress] = {}
        self._neighbour = self.discovery()

    def discovery(self) -> ZeroconfDiscovery:
        return ZeroconfDiscovery(interfaces=["127.0.0.1"], service_type=self.type)

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        wanted = {node.url: node for node in nodes}
        gone = [self.announced.pop(url) for url in {*self.announced} - {*wanted}]
        new = [wanted[url] for url in {*wanted} - {*self.announced}]
        self.announced |= {node.url: node for node in new}
        await asyncio.gather(
            *(self._neighbour.withdraw(node) for node in gone),
            *(self._neighbour.announce(node, "calculator", f"host.{node.url}") for node in new),
        )


@pytest.fixture
async def source() -> AsyncIterator[Source]:
    neighbours = Neighbours()
    yield neighbours
    await neighbours.put([])


class TestZeroconfDiscovery(Changing, Announcing):
    """With real packets."""

    async def test_the_first_change_has_all_nodes(self, source: Source) -> None:
        """Neighbours answer one by one, so that on a busy machine some come later."""
        await source.put(nodes(7001, 7002))
        watcher = Watcher(source.discovery())
        await watcher.knows(nodes(7001, 7002))
        await watcher.close()


async def test_instances_whose_names_begin_alike_are_told_apart(source: Source) -> None:
    discovery = source.discovery()
    for node, number in zip(nodes(7001, 7002), "12", strict=True):
        await discovery.announce(node, "calculator", "ä" * 200 + number)
    watcher = Watcher(source.discovery())
    await watcher.knows(nodes(7001, 7002))
    await watcher.close()
    for node in nodes(7001, 7002):
        await discovery.withdraw(node)


async def test_a_node_at_the_name_of_its_host_is_found_at_the_interface(source: Source) -> None:
    """As with `bind="tcp://0.0.0.0:7001"`. Others may not be able to look up the name."""
    discovery, node = source.discovery(), NodeAddress("tcp://build-7.test:7001")
    await discovery.announce(node, "calculator", "calculator-0")
    watcher = Watcher(discovery)
    await watcher.knows(nodes(7001))
    await watcher.close()
    await discovery.withdraw(node)


async def test_a_node_without_a_port_cannot_be_announced() -> None:
    with pytest.raises(ConfigError, match="ipc:"):
        await ZeroconfDiscovery().announce(NodeAddress("ipc:///tmp/a.sock"), "a", "b")


@pytest.mark.parametrize(
    "options",
    [
        {"interfaces": []},
        {"interfaces": ["eth0"]},
        {"service_type": "holon"},
        {"service_type": "_a-name-that-is-too-long._tcp"},
    ],
)
def test_malformed_settings_are_refused_at_once(options: dict[str, object]) -> None:
    with pytest.raises(ConfigError, match="ZeroconfDiscovery"):
        ZeroconfDiscovery(**options)  # type: ignore[arg-type]


async def test_a_node_whose_first_packets_were_lost_is_found_later(
    source: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Zeroconf.async_send
    is_link_up = False
    lost_announcements = []

    def send_unless_lost(zeroconf, packet, *args, **options):
        # The browser's queries stay lost, as if it had already stopped asking.
        if packet.is_query():
            return
        if is_link_up:
            send(zeroconf, packet, *args, **options)
        else:
            lost_announcements.append(packet)

    monkeypatch.setattr(Zeroconf, "async_send", send_unless_lost)
    monkeypatch.setattr(zeroconf_client, "REPEAT_S", 1.0)
    watcher = Watcher(source.discovery())
    await watcher.knows([])
    await source.put(nodes(7001))
    await until(lambda: len(lost_announcements) >= 3)  # The library announces three times.
    is_link_up = True
    await watcher.knows(nodes(7001))
    await watcher.close()


def test_a_single_string_is_one_interface() -> None:
    assert ZeroconfDiscovery(interfaces="127.0.0.1")._interfaces == ("127.0.0.1",)


async def test_an_interface_that_the_machine_lacks_is_named(monkeypatch, caplog) -> None:
    def fail(**_: object) -> None:
        raise OSError("No such device")

    monkeypatch.setattr(zeroconf_client, "AsyncZeroconf", fail)
    discovery = ZeroconfDiscovery(interfaces=["127.0.0.1", ELSEWHERE])
    with pytest.raises(OSError, match=f"no address {ELSEWHERE}$"):
        await discovery.announce(*nodes(7001), "calculator", "calculator-0")
    assert "which other machines cannot dial" in caplog.text

    watching = asyncio.ensure_future(anext(discovery.watch()))
    await until(lambda: f"no address {ELSEWHERE}" in caplog.text)
    watching.cancel()
    await asyncio.wait([watching])


async def test_a_node_of_another_machine_is_skipped_and_logged_once(
    source: Source, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(zeroconf_client, "REREAD_S", 0.05)
    distant = NodeAddress(f"tcp://{ELSEWHERE}:7002")
    await source.put([distant])
    watcher = Watcher(source.discovery())
    await watcher.knows([])
    await source.put([distant, *nodes(7001)])
    await watcher.knows(nodes(7001))
    await watcher.close()
    (warning,) = [text for text in caplog.messages if "skips the node" in text]
    assert f"at {ELSEWHERE}," in warning
    assert "interfaces=" in warning


@pytest.mark.matrix
@pytest.mark.parametrize("last_bytes", ["12", "121"])
async def test_a_killed_node_is_found_at_its_next_address(
    source: Source, monkeypatch: pytest.MonkeyPatch, last_bytes: str
) -> None:
    async def send_no_goodbye(_: Zeroconf) -> None:
        pass

    async def skip_the_check_of_the_name(*_: object) -> None:
        """A machine that has just started has an empty cache, and nobody else has its name."""

    monkeypatch.setattr(Zeroconf, "async_unregister_all_services", send_no_goodbye)
    monkeypatch.setattr(Zeroconf, "async_check_service", skip_the_check_of_the_name)
    watcher = Watcher(source.discovery())
    await watcher.knows([])
    discovery = source.discovery()
    monkeypatch.setattr(zeroconf_client, "REPEAT_S", 1.5)
    for last_byte in last_bytes:
        node = NodeAddress(f"tcp://127.0.0.{last_byte}:7001")
        await discovery.announce(node, "calculator", "calculator-0")
        await watcher.knows([node])
        await discovery.withdraw(node)
    await watcher.close()
