"""Durable flows over gRPC, in the mesh, and on a coordinator's worker."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub

from holon_actors import ConfigError, MeshNode, Router, flow, flows, needs
from holon_actors.distributed import Worker
from holon_actors.durable import DurableEngine
from holon_actors.errors import NotFound
from holon_actors.flows import ResourceError
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpServer
from holon_actors.mesh import StaticDiscovery
from holon_actors.serving import Code
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import StoreFailure
from tests.durable.connection.test_store_outages import Switched
from tests.support.waiting import until

pytestmark = pytest.mark.system


@flow
async def check(x: int) -> int:
    if x < 0:
        raise NotFound("no such number")
    return x


@flow(durable=True)
async def add(x: int) -> int:
    return await check(x) + (await flows.wait_for_event("more", int) if x > 10 else 0)


@asynccontextmanager
async def over_grpc(store):
    async with GrpcServer(flows=[add], store=store) as server, GrpcClient(server.address) as client:
        yield server, client


@asynccontextmanager
async def in_mesh(store):
    async with MeshNode("sums", port=0, store=store) as node:
        await node.register(None, add)
        async with Router(discovery=StaticDiscovery([node.endpoint])) as router:
            yield node, router


@pytest.mark.parametrize("serving", [over_grpc, in_mesh])
async def test_a_call_waits_for_its_job_and_one_with_the_same_key_attaches_to_it(serving):
    engine = DurableEngine(":memory:")
    async with serving(engine) as (server, client):
        leaving = asyncio.ensure_future(client.call("add", 20, idempotency_key="k"))
        await until(lambda: server._jobs._waits)
        leaving.cancel()
        (job,) = await engine.jobs()
        await engine.send_event(job.id, "more", 2)
        assert await client.call("add", 20, idempotency_key="k") == 22
        assert len(await engine.jobs()) == 1
        assert await client.call("add", 1) == 1
        with pytest.raises(Exception, match="no such number"):
            await client.call("add", -1)
        with pytest.raises(Exception, match="another flow or input"):
            await client.call("add", 21, idempotency_key="k")
        with pytest.raises(TimeoutError):
            await client.call("add", 30, timeout=0.1)
        assert not await engine.jobs(status="cancelled")


async def test_a_drain_does_not_invite_the_retry_of_a_call_without_a_key():
    async with over_grpc(":memory:") as (server, client):
        waiting = asyncio.ensure_future(client.call("add", 20))
        await until(lambda: server._jobs._waits)
        await server.drain()
        with pytest.raises(Exception, match="continues") as raised:
            await waiting
        assert raised.value.code is Code.OUTCOME_UNKNOWN


async def test_the_router_s_retry_of_a_call_without_a_key_attaches_to_its_job(tmp_path):
    store = tmp_path / "jobs.db"
    nodes = [MeshNode("sums", port=0, flows=[add], store=store) for _ in range(2)]
    async with (
        nodes[0],
        nodes[1],
        DurableEngine(store) as client,
        Router(discovery=StaticDiscovery([each.endpoint for each in nodes])) as router,
    ):
        call = asyncio.ensure_future(router.call("add", 20))
        await until(lambda: any(each._jobs._waits for each in nodes))
        other, first = sorted(nodes, key=lambda each: len(each._jobs._waits))
        (job_id,) = first._jobs.durable._runner.runs
        await first.drain()
        await until(lambda: other._jobs._waits or call.done())
        await client.send_event(job_id, "more", 2)
        assert await call == 22


async def test_a_server_that_has_released_its_jobs_finishes_their_steps_and_starts_no_other():
    started, may_end = asyncio.Event(), asyncio.Event()

    @flow(idempotent=False)
    async def charge(x: int) -> int:
        started.set()
        await may_end.wait()
        return x

    store, job = store_at(":memory:"), flow(charge | check, name="job", durable=True)
    async with (
        GrpcServer(flows=[job], store=DurableEngine(store)) as server,
        GrpcClient(server.address) as client,
    ):
        call, host = asyncio.ensure_future(client.call("job", 1)), server._jobs.durable._runner
        await started.wait()
        server._jobs.release()
        may_end.set()
        await until(lambda: not host.runs)
        assert not call.done()
        async with DurableEngine(store, [job]):
            assert await call == 1


async def test_grpc_health_checks_report_an_outage_of_the_store():
    async def becomes(status):
        async for report in HealthStub(channel).Watch(HealthCheckRequest()):
            if report.status == status:
                return

    store = Switched(store_at(":memory:"))
    async with (
        over_grpc(DurableEngine(store)) as (server, _),
        grpc.aio.insecure_channel(server.address) as channel,
    ):
        store.error = StoreFailure("unreachable")
        await becomes(HealthCheckResponse.NOT_SERVING)
        store.error = None
        await becomes(HealthCheckResponse.SERVING)


async def test_a_server_with_a_client_only_submits(tmp_path):
    async with (
        DurableEngine(tmp_path / "jobs.db") as only_client,
        over_grpc(only_client) as (_, client),
        DurableEngine(tmp_path / "jobs.db", [add]),
    ):
        assert await client.call("add", 3) == 3
        assert only_client._runner is None


async def test_a_worker_and_a_node_without_a_store_reject_a_durable_flow():
    with pytest.raises(ConfigError, match="coordinator"):
        await Worker(flows=[add], bind="tcp://127.0.0.1:0").start()
    async with MeshNode("sums", port=0) as node:
        with pytest.raises(ConfigError, match="store="):
            await node.register(None, add)


async def test_a_step_gets_its_engine_and_a_direct_call_is_told_why_there_is_none():
    @flow
    async def state(engine: DurableEngine = needs(DurableEngine)) -> str:
        return engine.state

    async with DurableEngine(":memory:", [state]) as engine:
        assert await engine.execute(state) == "running"
    with pytest.raises(ResourceError, match="store="):
        await state()


def test_a_mounted_application_keeps_its_jobs_when_each_request_has_its_own_event_loop(tmp_path):
    from starlette.applications import Starlette
    from starlette.testclient import TestClient

    application = Starlette()
    application.mount("/flows", HttpServer(flows=[add], store=tmp_path / "jobs.db").asgi)
    client, key = TestClient(application), {"Idempotency-Key": "k"}
    path = client.post("/flows/add", json=3, headers=key).headers["Location"]
    assert client.post("/flows/add", json=3, headers={**key, "Prefer": "wait=60"}).json() == 3
    assert client.get(path).json()["result"] == 3
