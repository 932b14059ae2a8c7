"""Nodes that the DNS knows, asked over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from dataclasses import replace

import pytest
from dnslib import AAAA, CNAME, QTYPE, RCODE, RD, RR, SRV, A

from holon_actors import ConfigError
from holon_actors.mesh import Change, DnsDiscovery, DnsSettings, NodeAddress
from holon_actors.mesh.discovery.dns_client import DNS_ERRORS, DnsClient
from holon_actors.mesh.discovery.dns_view import DnsResponse, DnsView
from tests.mesh.discovery.conformance import Remote, RemoteSource, Watcher, nodes
from tests.mesh.discovery.dns_server import HOST, SERVICE, DnsServer
from tests.support.waiting import until

pytestmark = pytest.mark.system

FAST = DnsSettings(ttl_min_s=0.01, ttl_max_s=0.01, timeout_s=0.6, doubt_s=0.0)


class Zone:
    def __init__(self, server: DnsServer) -> None:
        self.server = server

    def discovery(self, domain: str = SERVICE, **options: object) -> DnsDiscovery:
        where = [f"127.0.0.1:{self.server.port}"]
        options = {"settings": FAST, **options}
        return DnsDiscovery(domain, nameservers=where, **options)  # type: ignore[arg-type]

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        self.server.have_nodes(nodes)

    async def fail(self) -> None:
        self.server.rcode = RCODE.SERVFAIL

    async def recover(self) -> None:
        await self.server.wait_asked()
        self.server.rcode = 0


@pytest.fixture(scope="module")
def server() -> Iterator[DnsServer]:
    server = DnsServer()
    yield server
    server.close()


@pytest.fixture
def zone(server: DnsServer) -> Zone:
    server.reset()
    return Zone(server)


@pytest.fixture
def source(zone: Zone) -> RemoteSource:
    return zone


class TestDnsDiscovery(Remote):
    """Against a server in this process."""


async def first(discovery: DnsDiscovery) -> set[NodeAddress]:
    watcher = Watcher(discovery)
    change = await watcher.next()
    await watcher.close()
    return set(change.added)


async def test_records_are_asked_for_by_service_and_name(zone: Zone) -> None:
    zone.server.have("a.test.", "A", A("127.0.0.2"))
    zone.server.have("b.test.", "AAAA", AAAA("::1"))
    zone.server.have(SERVICE, "SRV", SRV(0, 10, 7001, "a.test."), SRV(5, 0, 7002, "b.test."))
    expected = {
        NodeAddress("tcp://127.0.0.2:7001", priority=0),
        NodeAddress("tcp://[::1]:7002", priority=5),
    }
    assert await first(zone.discovery()) == expected
    assert await first(zone.discovery(HOST)) == expected


async def test_the_shortest_time_to_live_counts(
    zone: Zone, monkeypatch: pytest.MonkeyPatch
) -> None:
    times: list[float] = []

    def pause_s(view: DnsView, answer: DnsResponse, rng: object) -> float:
        times.append(answer.ttl_s)
        return 0.0

    monkeypatch.setattr(DnsView, "pause_s", pause_s)
    zone.server.have_nodes(nodes(7001), ttl=9)
    zone.server.have("node.test.", "A", A("127.0.0.1"), ttl=30)
    watcher = Watcher(zone.discovery())
    await watcher.next()
    coming = watcher.coming()
    await until(lambda: 9 in times)
    zone.server.have("node.test.", "A", A("127.0.0.1"), ttl=4)
    await until(lambda: 4 in times)
    zone.server.records = {}
    assert (await coming).removed
    coming = watcher.coming()
    await until(lambda: 5 in times)  # for a name that is not there
    assert {*times} == {9, 4, 5}
    coming.cancel()
    await asyncio.wait([coming])


async def test_a_truncated_answer_is_asked_for_by_tcp(zone: Zone) -> None:
    many = nodes(*range(7000, 7100))
    zone.server.have_nodes(many)
    assert await first(zone.discovery()) == set(many)
    assert zone.server.asked["tcp"] > 0


@pytest.mark.parametrize("rcode", [RCODE.SERVFAIL, RCODE.NXDOMAIN, RCODE.REFUSED])
async def test_the_last_nodes_stay_while_the_dns_fails(zone: Zone, rcode: int) -> None:
    zone.server.have_nodes(nodes(7001, 7002))
    watcher = Watcher(zone.discovery(settings=replace(FAST, doubt_s=600.0)))
    await watcher.next()
    coming = watcher.coming()
    zone.server.rcode = rcode
    await zone.server.wait_asked()
    zone.server.rcode = 0
    zone.server.have_nodes(nodes(7001, 7002, 7003))
    assert await coming == Change(nodes(7003))
    await watcher.close()


async def test_the_last_nodes_stay_while_the_dns_is_silent(zone: Zone) -> None:
    zone.server.have_nodes(nodes(7001))
    watcher = Watcher(zone.discovery())
    await watcher.next()
    coming = watcher.coming()
    zone.server.silent = True
    await zone.server.wait_asked()
    zone.server.have_nodes(nodes(7001, 7002))
    zone.server.silent = False
    assert await coming == Change(nodes(7002))
    await watcher.close()


async def test_a_name_that_is_gone_for_good_has_no_nodes(zone: Zone) -> None:
    zone.server.have_nodes(nodes(7001))
    watcher = Watcher(zone.discovery())
    await watcher.next()
    zone.server.records = {}
    assert await watcher.next() == Change(removed=("tcp://127.0.0.1:7001",))
    await watcher.close()


async def test_pods_of_a_named_port_are_found_by_their_addresses(zone: Zone) -> None:
    """A headless service of Kubernetes: a target for each pod, weights that sum up to 100."""
    name = "_holon._tcp.calc.default.svc.cluster.local."
    pods = {f"10-0-0-{n}.calc.default.svc.cluster.local.": f"10.0.0.{n}" for n in (1, 2, 3)}
    for pod, address in pods.items():
        zone.server.have(pod, "A", A(address))
    zone.server.have(name, "SRV", *(SRV(0, 33, 3000, pod) for pod in pods))
    found = await first(zone.discovery(name))
    assert found == {NodeAddress(f"tcp://{address}:3000") for address in pods.values()}


async def test_nodes_with_keys_are_found_by_the_name_of_their_key(zone: Zone) -> None:
    zone.server.have_nodes(nodes(7001))
    found = await first(zone.discovery(peer="calculator"))
    assert found == {NodeAddress("tcp://127.0.0.1:7001?peer=calculator")}


async def test_a_name_whose_service_is_not_available_has_no_nodes(zone: Zone) -> None:
    """RFC 2782 says so with the target "."."""
    zone.server.have(SERVICE, "SRV", SRV(0, 0, 0, "."))
    assert await first(zone.discovery()) == set()


async def test_records_that_lead_nowhere_are_left_out(zone: Zone) -> None:
    zone.server.have("a.test.", "A", A("127.0.0.1"))
    zone.server.have(
        SERVICE,
        "SRV",
        SRV(0, 0, 7001, "a.test."),
        SRV(0, 0, 7002, "."),
        SRV(0, 0, 7003, "nobody.test."),
        SRV(0, 0, 7004, "not an address!"),
        SRV(0, 0, 0, "a.test."),
    )
    assert await first(zone.discovery()) == set(nodes(7001))


async def test_an_answer_that_cannot_be_read_changes_nothing(zone: Zone) -> None:
    zone.server.have_nodes(nodes(7001))
    watcher = Watcher(zone.discovery())
    await watcher.next()
    coming = watcher.coming()
    broken = RR(SERVICE, QTYPE.SRV, rdata=RD(b"\0\1"), ttl=0)
    zone.server.records = zone.server.records | {(SERVICE, "SRV"): [broken]}
    await zone.server.wait_asked()
    zone.server.have_nodes(nodes(7001, 7002))
    assert await coming == Change(nodes(7002))
    await watcher.close()


async def test_without_srv_records_addresses_and_a_port_are_enough(zone: Zone) -> None:
    zone.server.have(HOST, "A", A("127.0.0.2"), A("127.0.0.1"))
    zone.server.have(HOST, "AAAA", AAAA("::1"))
    expected = {NodeAddress("tcp://127.0.0.1:3000"), NodeAddress("tcp://127.0.0.2:3000")}
    assert await first(zone.discovery(port=3000)) == expected
    assert await first(zone.discovery(HOST, port=3000)) == expected
    assert await first(zone.discovery(HOST)) == set()


async def test_a_host_with_several_addresses_is_one_node(zone: Zone) -> None:
    zone.server.have("a.test.", "A", A("127.0.0.3"), A("127.0.0.2"))
    zone.server.have(SERVICE, "SRV", SRV(0, 0, 7001, "a.test."))
    assert await first(zone.discovery()) == {NodeAddress("tcp://127.0.0.2:7001")}


@pytest.mark.parametrize(
    ("domain", "options"),
    [
        ("a..b", {}),
        ("", {}),
        ("a." * 124, {}),
        ("a", {"port": 0}),
        ("a", {"port": 65536}),
        ("a", {"nameservers": ["dns.example"]}),
        ("a", {"nameservers": ["127.0.0.1:"]}),
        ("a", {"nameservers": ["127.0.0.1:0"]}),
    ],
)
def test_malformed_settings_are_refused_at_once(domain: str, options: dict[str, object]) -> None:
    with pytest.raises(ConfigError, match="DnsDiscovery"):
        DnsDiscovery(domain, **{"nameservers": ["127.0.0.1"], **options})  # type: ignore[arg-type]


@pytest.mark.parametrize(("port", "advice"), [(None, "pass port="), (3000, "address records of")])
async def test_a_name_without_nodes_gets_one_warning_with_the_names_asked(
    zone: Zone, caplog: pytest.LogCaptureFixture, port: int | None, advice: str
) -> None:
    watcher = Watcher(zone.discovery("misspelled.test", port=port))
    await watcher.knows([])
    polling = watcher.coming()
    for _ in range(10):
        await zone.server.wait_asked()
    polling.cancel()
    await asyncio.wait([polling])
    await watcher.close()
    (warning,) = [record.getMessage() for record in caplog.records]
    assert "_holon._tcp.misspelled.test or misspelled.test" in warning
    assert advice in warning


@pytest.fixture
def client(zone: Zone) -> DnsClient:
    """A client for a name whose address record gives a node at port 7009."""
    zone.server.have(HOST, "A", A("127.0.0.1"), ttl=60)
    return DnsClient(HOST, [f"127.0.0.1:{zone.server.port}"], 7009, timeout_s=30)


async def ask_repeatedly(client: DnsClient, count: int) -> list[DnsResponse | None]:
    """Return the responses, with None for each failure."""
    responses: list[DnsResponse | None] = []
    for _ in range(count):
        try:
            responses.append(await client.ask())
        except DNS_ERRORS:
            responses.append(None)
    return responses


async def test_addresses_serve_once_srv_queries_keep_failing(zone: Zone, client: DnsClient) -> None:
    zone.server.refused = {(SERVICE, "SRV"), (HOST, "SRV")}
    assert await ask_repeatedly(client, 6) == [None] * 4 + [DnsResponse(nodes(7009), 5)] * 2
    zone.server.records = {}
    assert await ask_repeatedly(client, 1) == [None]


async def test_the_plain_name_serves_after_three_failures(zone: Zone, client: DnsClient) -> None:
    zone.server.have(HOST, "SRV", SRV(0, 10, 7001, HOST), ttl=60)
    zone.server.refused = {(SERVICE, "SRV")}
    assert await ask_repeatedly(client, 3) == [None, None, DnsResponse(nodes(7001), 5)]


async def test_srv_records_in_use_are_never_passed_over(zone: Zone, client: DnsClient) -> None:
    zone.server.have_nodes(nodes(7001))
    assert (await client.ask()).nodes == nodes(7001)
    zone.server.refused = {(SERVICE, "SRV"), (HOST, "SRV")}
    assert await ask_repeatedly(client, 8) == [None] * 8


@pytest.mark.parametrize("alias_of", ["host", "service", "target"])
async def test_the_ttl_of_an_alias_counts(zone: Zone, client: DnsClient, alias_of: str) -> None:
    if alias_of != "host":
        zone.server.have(SERVICE, "SRV", SRV(0, 10, 7001, HOST), ttl=60)
    name, kind = (SERVICE, "SRV") if alias_of == "service" else (HOST, "A")
    (record,) = zone.server.records[name, kind]
    record.rname = "blue.test."
    alias = RR(name, QTYPE.CNAME, rdata=CNAME("blue.test."), ttl=2)
    zone.server.records[name, kind] = [alias, record]
    assert (await client.ask()).ttl_s == 2
