"""The rows of the table in the simulation, where each server stops as its command stops it."""

from __future__ import annotations

import asyncio
import json

import pytest

from holon_actors import (
    Child,
    Coordinator,
    CoordinatorClient,
    Remote,
    Supervisor,
    Worker,
)
from holon_actors.cli.servers.actor_host import ActorHost
from holon_actors.durable import DurableEngine
from holon_actors.integrations.kafka import KafkaRunner
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.testing import LinkProfile, Simulation
from tests.conformance.stops.scenarios import LEFT, Column, Deployment, run_job
from tests.conformance.stops.served import IN_MEMORY, Clerk, runs_in_memory, work
from tests.integrations.kafka.fake_kafka import DistantKafka
from tests.support.waiting import until

CALL_S = 300  # No call reaches this timeout.


class Simulated(Deployment):
    """The server runs on the node "server", and its link leads to the node "peer"."""

    columns = frozenset(Column)  # those that the simulation can show

    def __init__(self, drain_s: float, sim: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(drain_s, IN_MEMORY)
        runs_in_memory.clear()
        self.sim = sim
        self.monkeypatch = monkeypatch

    def slow_down_link(self, bytes_per_s):
        self.sim.network.set_link("server", "peer", LinkProfile(bandwidth=bytes_per_s))

    async def wait_for_transfer(self, size):
        await asyncio.sleep(0.5)

    def cut_link(self):
        self.sim.network.isolate("server")

    async def start_server(self, server):
        server._own_system = True  # As in a command, the server shuts its system down.
        self.server = server
        await server.start()

    async def stop_server(self):
        await self.server.drain(self.drain_s)
        await self.server.stop()


class Mesh(Simulated):
    async def start(self):
        await self.start_server(MeshNode("shop", flows=[work], system=self.sim.node("server")))
        discovery = StaticDiscovery(["sim://server", "sim://replica"])
        router = Router(discovery=discovery, system=self.sim.node("peer"), timeout=CALL_S)
        self.router = await self.enter(router)

    async def call(self, order):
        return await self.router.call("work", order)

    async def add_replica(self):
        await MeshNode("shop", flows=[work], system=self.sim.node("replica")).start()


class ClusterWorker(Simulated):
    async def start(self):
        await Coordinator(system=self.sim.node("peer")).start()
        await self.start_server(self._make_worker("server"))
        self.client = await self.enter(CoordinatorClient("sim://peer", system=self.sim.node("app")))

    def _make_worker(self, name):
        return Worker(flows=[work], join="sim://peer", system=self.sim.node(name), name=name)

    async def call(self, order):
        return await self.client.execute(work, order)

    async def add_replica(self):
        await self._make_worker("replica").start()


class ClusterCoordinator(Simulated):
    async def start(self):
        await self.start_server(Coordinator(system=self.sim.node("server")))
        await Worker(flows=[work], join="sim://server", system=self.sim.node("worker")).start()
        client = CoordinatorClient("sim://server", system=self.sim.node("peer"))
        self.client = await self.enter(client)

    async def call(self, order):
        return await self.client.execute(work, order)

    async def stop_server(self):
        await super().stop_server()
        # The client waits for a restart before it gives a job up.
        self.sim.crash("server")
        await Coordinator(system=self.sim.restart("server")).start()


class Host(Simulated):
    async def start(self):
        home = self.sim.node("peer", ask_timeout=CALL_S)
        await self.start_server(MeshNode("shop", system=self.sim.node("server")))
        await self.server.system.cluster.join("sim://peer")
        home.spawn(Supervisor, [Child(Clerk, name="clerk", dispatcher=Remote())], name="shop")
        await until(lambda: home.lookup("/user/shop/clerk"))
        self.clerk = home.lookup("/user/shop/clerk")

    async def call(self, order):
        return await self.clerk.ask(order)

    async def add_replica(self):
        await self.sim.node("replica").cluster.join("sim://peer")

    async def stop_server(self):
        await ActorHost(self.server).drain(self.drain_s)
        await self.server.stop()


class AtLeastOnce(Simulated):
    """The link leads to a fake broker. It slows down only writes and commits."""

    columns = Simulated.columns - {Column.RECEIVING}
    guarantee = "at-least-once"

    async def start(self):
        self.kafka = DistantKafka(self.monkeypatch, bytes_per_s=1e9)
        place = {"bootstrap": "127.0.0.1:1", "topic": "in", "group": "group", "output": "out"}
        self.server = KafkaRunner(flow=work, guarantee=self.guarantee, **place)
        await self.server.start()

    async def call(self, order):
        kafka = self.kafka
        kafka.records.append(json.dumps(order).encode())
        count = len(kafka.records)
        await until(lambda: kafka.offset.offset == count or self.has_stopped.is_set(), CALL_S)
        assert len(kafka.sent) == kafka.offset.offset
        return json.loads(kafka.sent[-1]) if len(kafka.sent) == count else LEFT

    def slow_down_link(self, bytes_per_s):
        self.kafka.bytes_per_s = bytes_per_s

    def cut_link(self):
        self.kafka.is_up.clear()


class ExactlyOnce(AtLeastOnce):
    guarantee = "exactly-once"


class DurableWorker(Simulated):
    """The link leads to the simulated store. It can be cut, but has no bandwidth."""

    columns = Simulated.columns - {Column.SENDING, Column.RECEIVING}

    async def start(self):
        self.client = DurableEngine(self.sim.store())
        has_started = asyncio.Event()

        async def start_engine(system):
            self.engine = DurableEngine(self.sim.store(), [work], system=system)
            await self.engine.start()
            has_started.set()

        self.sim.node("server", start=start_engine)
        await has_started.wait()

    async def call(self, order):
        return await run_job(self.client, order, self.has_stopped)

    async def stop_server(self):
        await self.engine.shutdown(self.drain_s)


ROWS = {
    "mesh": Mesh,
    "worker": ClusterWorker,
    "coordinator": ClusterCoordinator,
    "host": Host,
    "at-least-once": AtLeastOnce,
    "exactly-once": ExactlyOnce,
    "durable": DurableWorker,
}
