"""Nodes and routers with keys."""

from __future__ import annotations

from pathlib import Path

import pytest
from holon_transports.security import Curve

from holon_actors import flow
from holon_actors.mesh import (
    MeshNode,
    NodeAddress,
    NoHealthyEndpoint,
    PeerDiscovery,
    Router,
    StaticDiscovery,
)
from holon_actors.mesh.discovery.node_facts import facts_of, node_of
from tests.actors.remote.test_keys import Site

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("patient_links")]


@flow
async def double(number: int) -> int:
    return 2 * number


def security(site: Site) -> Curve:
    return Curve(key=site.files.secret_path, authorized=site.known)


@pytest.fixture
def calculator(tmp_path: Path) -> Site:
    return Site(tmp_path, "calculator")


async def test_replicas_may_share_a_key_and_are_called_by_its_name(
    tmp_path: Path, calculator: Site
) -> None:
    client = Site(tmp_path, "client", calculator)
    calculator.learn(client)
    first, second = (
        MeshNode("calculator", port=0, flows=[double], security=security(calculator))
        for _ in range(2)
    )
    async with first, second:
        addresses = [f"{node.endpoint}?peer=calculator" for node in (first, second)]
        discovery = StaticDiscovery(addresses)
        async with Router(discovery=discovery, security=security(client), name="client") as router:
            assert [await router.call("double", n) for n in range(10)] == [*range(0, 20, 2)]
            (service,) = router.describe()
            assert {endpoint["address"] for endpoint in service["endpoints"]} == {*addresses}


class Registry(StaticDiscovery):
    """Tells of the nodes that have announced themselves."""

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        facts = facts_of(node, service, instance)  # as a registry keeps it that has hosts and ports
        found = node_of(node.url.partition("?")[0], facts)
        assert found == node
        self.nodes = (*self.nodes, found)


async def test_nodes_with_keys_are_found_by_a_registry(tmp_path: Path, calculator: Site) -> None:
    client = Site(tmp_path, "client", calculator)
    calculator.learn(client)
    registry = Registry([])
    keys = security(calculator)
    async with (
        MeshNode("calculator", port=0, flows=[double], security=keys, discovery=registry),
        Router(discovery=registry, security=security(client), name="client") as router,
    ):
        assert await router.call("double", 4, timeout=30.0) == 8


async def test_nodes_with_keys_are_found_in_their_cluster(tmp_path: Path, calculator: Site) -> None:
    client = Site(tmp_path, "client", calculator)
    calculator.learn(client)
    async with (
        calculator.system("tcp://127.0.0.1:0") as there,
        client.system("tcp://127.0.0.1:0") as here,
        MeshNode("calculator", system=there, flows=[double], discovery=PeerDiscovery(there)),
    ):
        await here.cluster.join(f"tcp://{there.endpoint}?peer=calculator")
        async with Router(discovery=PeerDiscovery(here), system=here) as router:
            assert await router.call("double", 4, timeout=30.0) == 8


@pytest.mark.parametrize(
    ("peer", "has_key", "reason"),
    [
        ("?peer=calculator", True, "not authori[sz]ed"),
        ("", True, r"add \?peer=NAME"),
        ("", False, "keys"),
    ],
)
async def test_a_caller_without_the_right_key_learns_why_no_node_answers(
    tmp_path: Path, calculator: Site, peer: str, has_key: bool, reason: str
) -> None:
    stranger = Site(tmp_path, "stranger", calculator)
    keys = security(stranger) if has_key else None
    async with MeshNode("calculator", port=0, security=security(calculator)) as node:
        address = node.endpoint + peer
        router = Router(discovery=StaticDiscovery([address]), security=keys, name="stranger")
        async with router:
            with pytest.raises(NoHealthyEndpoint, match=reason) as raised:
                await router.call("double", 1, timeout=0.1)
            assert raised.value.endpoints == (address,)
