"""A command is ready when it can do its work, and otherwise says why not."""

from __future__ import annotations

import asyncio
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from holon_actors import Curve, Engine
from holon_actors.cli.commands.keygen import command as keygen
from holon_actors.cli.servers.server_group import ServerGroup
from holon_actors.distributed import Coordinator, Worker
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.discovery.base import NodeAddress
from tests.deploy.probing import FLOWS, running, wait_for_readiness
from tests.deploy.shop_flows import double
from tests.mesh.processes import started
from tests.support import web
from tests.support.last_release import Release
from tests.support.ports import free_ports
from tests.support.waiting import until

Status = health_pb2.HealthCheckResponse
SLOW_START = """
import asyncio, pathlib
from holon_actors import flow, needs, resource

@resource
async def model():
    while not pathlib.Path({file!r}).exists():
        await asyncio.sleep(0.02)
    yield 1

@flow
def predict(x: int, *, loaded: int = needs(model)) -> int:
    return x
"""


class Registry(StaticDiscovery):
    """A discovery in which a node can fail to register."""

    failure: str | None = "not registered in the registry"

    def why_not_announced(self, node: NodeAddress) -> str | None:
        return self.failure


async def test_a_worker_whose_key_is_unknown_says_so(tmp_path: Path) -> None:
    for directory, name in (("known", "coordinator"), ("other", "worker")):
        keygen.main([str(tmp_path / directory), "--name", name], standalone_mode=False)
    own, other = (
        Curve(tmp_path / f"{name}.key_secret", authorized=tmp_path / "known")
        for name in ("known/coordinator", "other/worker")
    )
    async with (
        Coordinator(bind="tcp://127.0.0.1:0", security=own) as coordinator,
        Worker(flows=[double], join=[str(coordinator.endpoint)], security=other) as worker,
    ):
        await until(lambda: "key" in str(worker.why_not_ready))
        assert str(coordinator.endpoint) in str(worker.why_not_ready)


async def test_a_coordinator_of_an_earlier_release_makes_a_worker_ready(
    previous_release: Release,
) -> None:
    with running("coordinator", "--bind=tcp://127.0.0.1:0", version=previous_release) as old:
        async with Worker(flows=[double], join=[old.said["address"]]) as worker:
            await until(lambda: worker.ready)
            old.process.kill()
            await until(lambda: not worker.ready)


async def test_a_coordinator_without_a_majority_names_those_that_it_misses(tmp_path: Path) -> None:
    own, *others = (f"tcp://127.0.0.1:{port}" for port in free_ports(3))
    group = f"--members={','.join((own, *others))}", f"--data-dir={tmp_path}"
    with running("coordinator", f"--bind={own}", *group) as alone:
        reason = await wait_for_readiness(alone.said["health"], "no coordinator leads")
        assert all(url in reason for url in others)
        assert web.get(f"{alone.said['health']}/healthz") == (200, "ok\n")


async def test_a_command_says_that_it_is_starting(tmp_path: Path) -> None:
    file, (port,) = tmp_path / "flows.py", free_ports(1)
    file.write_text(SLOW_START.format(file=str(tmp_path / "loaded")))
    process = await started("serve", str(file), "--http=0", f"--health={port}")
    try:
        await wait_for_readiness(f"http://127.0.0.1:{port}", "starting")
        (tmp_path / "loaded").touch()
        await wait_for_readiness(f"http://127.0.0.1:{port}", "ok")
    finally:
        process.kill()
        await process.communicate()


async def test_a_node_that_is_not_registered_is_not_ready_but_takes_calls() -> None:
    registry = Registry([])
    async with MeshNode("shop", port=0, flows=[double], discovery=registry) as node:
        assert node.why_not_ready == registry.failure
        async with Router(discovery=StaticDiscovery([node.endpoint])) as router:
            assert await router.call("double", 2) == 4
        registry.failure = None
        assert node.ready


@pytest.mark.services("etcd")
async def test_a_node_names_the_discovery_that_it_cannot_reach() -> None:
    (closed,) = free_ports(1)
    with running("node", FLOWS, "--port=0", f"--discovery=etcd:http://127.0.0.1:{closed}") as node:
        await wait_for_readiness(node.said["health"], "not registered in etcd")


async def test_http_and_grpc_beside_a_node_wait_for_its_first_registration_only() -> None:
    registry, engine = Registry([]), Engine()
    http, rpc = (kind(flows=[double], engine=engine) for kind in (HttpServer, GrpcServer))
    node = MeshNode("shop", port=0, flows=[double], engine=engine, discovery=registry)
    async with (
        ServerGroup(engine, {"http": http, "grpc": rpc, "mesh": node}) as group,
        grpc.aio.insecure_channel(rpc.address) as channel,
    ):
        statuses = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
        assert (await statuses.read()).status == Status.NOT_SERVING
        assert group.why_not_ready == registry.failure
        await wait_for_readiness(http.address, "not registered in the registry")
        registry.failure = None
        assert (await statuses.read()).status == Status.SERVING
        registry.failure = "lost"
        assert group.ready
        await wait_for_readiness(http.address, "ok")


@pytest.mark.full
async def test_calls_go_on_through_the_mesh_while_the_idempotency_store_is_away() -> None:
    (closed,) = free_ports(1)
    store = f"--idempotency-store=redis://127.0.0.1:{closed}"
    async with MeshNode("back", port=0, flows=[double], heartbeat=30.0) as back:
        options = "--http=0", "--grpc=0", "--mesh=0", f"--discovery={back.endpoint}", store
        serving = running("serve", FLOWS, *options)
        said = (
            await asyncio.to_thread(serving.__enter__)
        ).said  # the node has to respond meanwhile
        try:
            await wait_for_readiness(said["health"], "ok")
            async with HttpClient(said["http"]) as http, GrpcClient(said["grpc"]) as rpc:
                assert await http.call("/relay", "back/double") == 42
                assert await rpc.call("relay", {"service": "back/double"}) == 42
        finally:
            serving.__exit__(None, None, None)


@pytest.mark.full
async def test_a_dashboard_is_not_ready_while_its_system_is_away() -> None:
    with (
        running("node", FLOWS, "--port=0") as node,
        running("dashboard", node.said["address"], "--port=0") as dashboard,
    ):
        await wait_for_readiness(dashboard.said["health"], "ok")
        node.process.kill()
        await wait_for_readiness(dashboard.said["health"], node.said["address"])
