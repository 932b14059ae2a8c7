"""A slow link only takes longer, also if a server stops while a value is crossing it."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import Coordinator, CoordinatorClient, OutcomeUnknown, Worker, flow
from holon_actors.distributed import Consensus
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.testing import LinkProfile, Simulation, eventually, explore
from tests.support.slow_links import count_bytes, record_cut_off_warnings
from tests.support.soak import runs

pytestmark = pytest.mark.slow

BYTES_PER_S = 60_000
DRAIN_S = 400  # A value may cross several links, one after the other.
flow_runs = []


@flow(idempotent=False)
async def convert(data: bytes, size: int) -> bytes:
    flow_runs.append(size)
    await asyncio.sleep(1)
    return bytes(size)


@dataclass(frozen=True)
class Way:
    """How a flow is called, and which of its servers may stop meanwhile."""

    call: str
    stopping: tuple[str, ...]
    links: int  # how many links the large value may cross
    coordinators: str = "a"


WAYS = {
    "mesh": Way("call", ("a", "b"), links=2, coordinators=""),
    "execute": Way("execute", ("w1", "w2", "a"), links=3),
    # A single coordinator that stops loses the results of submitted jobs which nobody has read.
    "submit": Way("submit", ("w1", "w2"), links=3),
    "replicated execute": Way("execute", ("w1", "w2", "leader"), links=3, coordinators="abc"),
    "replicated submit": Way("submit", ("w1", "w2", "leader"), links=7, coordinators="abc"),
}


async def start_servers(sim, way):
    """Return the servers by their nodes, and a client. Each flow has a second server."""
    urls = [f"sim://{name}?peer={name}" for name in way.coordinators or "ab"]
    servers = {}
    for name in way.coordinators:
        consensus = Consensus(members=urls, disk=sim.disk(name)) if len(urls) > 1 else None
        servers[name] = Coordinator(system=sim.node(name), consensus=consensus)
    if way.coordinators:
        for name in ("w1", "w2"):
            servers[name] = Worker(flows=[convert], join=urls, system=sim.node(name), name=name)
        client = CoordinatorClient(urls, system=sim.node("app"))
    else:
        for name in "ab":
            servers[name] = MeshNode(name, flows=[convert], system=sim.node(name))
        client = Router(discovery=StaticDiscovery(urls), system=sim.node("app"), timeout=DRAIN_S)
    for part in (*servers.values(), client):
        await part.start()
    await asyncio.sleep(3)
    return servers, client


async def call_convert(client, way, data, size):
    arguments = {"data": data, "size": size}
    if way.call == "call":
        return await client.call("convert", arguments)
    if way.call == "execute":
        return await client.execute(convert, arguments)
    return await (await client.submit(convert, arguments))


async def stop_server(sim, servers, name, drain_s=DRAIN_S):
    if name == "leader":
        [name] = [name for name in "abc" if servers[name]._runner is not None]
    server = servers[name]
    # As in a command, the server shuts its system down.
    server._own_system = True
    await server.drain(drain_s)
    await server.stop()


def slow_transfer(way):
    async def scenario(sim):
        flow_runs.clear()
        servers, client = await start_servers(sim, way)
        rng = sim.rng
        transfer_s = rng.uniform(1, 60)
        size = int(transfer_s * BYTES_PER_S)
        data, result_size = rng.choice([(bytes(size), 1), (b"", size)])
        stopping = rng.choice([None, *way.stopping])
        sim.network.set_links(LinkProfile(bandwidth=BYTES_PER_S))
        sent_bytes = count_bytes(sim)
        started_at = sim.time()

        calling = asyncio.create_task(call_convert(client, way, data, result_size))
        await asyncio.sleep(rng.uniform(0.1, 2 * transfer_s + 1))
        if stopping is not None:
            await stop_server(sim, servers, stopping)
        elif way.coordinators:
            await client.jobs()
        async with asyncio.timeout(DRAIN_S):
            assert await calling == bytes(result_size)

        assert len(flow_runs) == 1
        pings_max = 5_000 * len(servers) * (sim.time() - started_at)
        assert sent_bytes.total() < way.links * size + pings_max

    return scenario


@pytest.mark.matrix
@pytest.mark.parametrize("way", WAYS)
def test_a_call_over_a_slow_link_has_the_outcome_of_a_fast_one(way):
    seeds = runs(100, quick=1 if "replicated" in way else 5)
    explore(slow_transfer(WAYS[way]), seeds=seeds, shrink_s=0.0, check_determinism=False)


@pytest.mark.matrix
@pytest.mark.parametrize("large", ["input", "result"])
def test_a_value_that_is_slow_to_replicate_is_proposed_once(large):
    async def scenario(sim):
        way = WAYS["replicated submit"]
        _, client = await start_servers(sim, way)
        sim.network.set_links(LinkProfile(bandwidth=BYTES_PER_S))
        sent_bytes = count_bytes(sim)
        size = 12 * BYTES_PER_S
        data, result_size = (bytes(size), 1) if large == "input" else (b"", size)
        async with asyncio.timeout(DRAIN_S):
            assert await call_convert(client, way, data, result_size) == bytes(result_size)
        # The leader sends the value to two followers, and to the worker or the client.
        assert max(sent_bytes.values()) < 3.5 * size

    Simulation(1).run(scenario)


@pytest.mark.parametrize(("way", "server"), [("execute", "w1"), ("mesh", "a")])
def test_a_stop_ends_soon_after_the_deadline_of_its_first_drain(way, server, monkeypatch):
    warnings = record_cut_off_warnings(monkeypatch)

    async def scenario(sim):
        flow_runs.clear()
        servers, client = await start_servers(sim, WAYS[way])
        await stop_server(sim, servers, "b" if way == "mesh" else "w2")
        sim.network.set_links(LinkProfile(bandwidth=BYTES_PER_S))
        calling = asyncio.create_task(call_convert(client, WAYS[way], b"", 60 * BYTES_PER_S))
        await eventually(lambda: flow_runs)
        started_at = sim.time()
        await stop_server(sim, servers, server, drain_s=12)
        assert 12 <= sim.time() - started_at < 14
        with pytest.raises(OutcomeUnknown):
            await calling

    Simulation(1).run(scenario)
    assert len(warnings) == 1


@pytest.mark.parametrize("way", ["execute", "mesh"])
def test_a_client_that_stops_does_not_wait_for_the_input_of_a_call_that_it_has_given_up(way):
    async def scenario(sim):
        _, client = await start_servers(sim, WAYS[way])
        sim.network.set_links(LinkProfile(bandwidth=BYTES_PER_S))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await call_convert(client, WAYS[way], bytes(30 * BYTES_PER_S), 1)
        started_at = sim.time()
        client._own_system = True
        await client.stop()
        assert sim.time() - started_at < 1.5

    Simulation(1).run(scenario)
