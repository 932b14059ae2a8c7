"""A server whose engine has closed is not healthy, and leaves its work to others."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import aiohttp
import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from holon_actors import Coordinator, DurableEngine, Engine, EngineClosed, HttpServer, Worker, flow
from holon_actors.integrations.consuming.source import Message
from holon_actors.integrations.grpc import GrpcServer
from holon_actors.mesh import MeshNode
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.mesh.processes import holon
from tests.support.waiting import until

pytestmark = pytest.mark.system

LOOPBACK = "tcp://127.0.0.1:0"


@flow
async def double(number: int) -> int:
    return 2 * number


@flow(durable=True)
async def order(number: int) -> int:
    return await double(number)


async def crash(engine):
    engine._supervisor.kill()
    await until(lambda: engine.state == "closed")


SERVERS = {
    "http": lambda engine: HttpServer(flows=[double], port=0, engine=engine),
    "grpc": lambda engine: GrpcServer(flows=[double], port=0, engine=engine),
    "mesh": lambda engine: MeshNode("shop", port=0, flows=[double], engine=engine),
    "worker": lambda engine: Worker(flows=[double], bind=LOOPBACK, engine=engine),
    "consumer": lambda engine: ScriptedConsumer(Broker(), double, engine),
}
CLOSINGS = {
    "crash": crash,
    "shutdown": lambda engine: engine.shutdown(),
    "system": lambda engine: engine.system.shutdown(),
}


@pytest.mark.parametrize("closing", CLOSINGS)
@pytest.mark.parametrize("kind", SERVERS)
async def test_run_raises_whatever_has_closed_the_engine(kind, closing):
    engine = Engine()
    server = SERVERS[kind](engine)
    running = asyncio.create_task(server.run())
    await until(lambda: server.ready)
    await CLOSINGS[closing](engine)
    assert "closed" in server.why_not_ready
    with pytest.raises(EngineClosed):
        await running


@pytest.mark.parametrize("kind", SERVERS)
async def test_the_own_stop_is_no_failure_and_leaves_no_listener(kind):
    async with SERVERS[kind](Engine()) as server:
        pass
    assert server.why_not_ready == "draining"
    async with Engine() as shared:
        async with SERVERS[kind](shared):
            pass
        assert not shared._close_listeners


async def statuses_of_probes(server):
    statuses = []
    async with aiohttp.ClientSession(server.address) as session:
        for path in ("/healthz", "/readyz"):
            async with session.get(path) as response:
                statuses.append(response.status)
    return statuses


@pytest.mark.parametrize("part", ["calls", "steps", "jobs"])
async def test_both_probes_fail_and_no_further_job_is_claimed(part, tmp_path):
    engine = Engine()
    durable = DurableEngine(tmp_path / "jobs.db", max_concurrency=50)  # Steps get their own engine.
    async with HttpServer(flows=[double, order], port=0, engine=engine, store=durable) as server:
        assert await statuses_of_probes(server) == [200, 200]
        await crash({"calls": engine, "steps": durable._runner.engine, "jobs": durable}[part])
        assert await statuses_of_probes(server) == [503, 503]
        assert not durable._runner.capacity.takes_jobs


async def test_a_program_may_restart_its_own_durable_engine(tmp_path):
    durable = DurableEngine(tmp_path / "jobs.db", [order])
    async with durable, HttpServer(flows=[double, order], port=0, store=durable) as server:
        await durable.shutdown()
        assert await statuses_of_probes(server) == [200, 503]
        await durable.start()
        assert await statuses_of_probes(server) == [200, 200]


async def test_a_program_may_restart_a_durable_engine_that_the_server_has_started(tmp_path):
    durable = DurableEngine(tmp_path / "jobs.db", [order])
    async with HttpServer(flows=[double, order], port=0, store=durable) as server:
        await durable.shutdown()
        assert await statuses_of_probes(server) == [200, 503]
        async with durable:
            assert await statuses_of_probes(server) == [200, 200]
            assert await durable.execute(order, 2) == 4


async def test_grpc_reports_that_it_does_not_serve():
    engine = Engine()
    async with SERVERS["grpc"](engine) as server, grpc.aio.insecure_channel(server.address) as link:
        await crash(engine)
        await server._turning_away
        response = await health_pb2_grpc.HealthStub(link).Check(health_pb2.HealthCheckRequest())
        assert response.status == response.NOT_SERVING


async def test_the_tasks_of_a_cluster_go_to_the_other_worker():
    engines = [Engine(), Engine()]
    async with AsyncExitStack() as stack:
        workers = [await stack.enter_async_context(SERVERS["worker"](engine)) for engine in engines]
        cluster = Coordinator([worker.endpoint for worker in workers])
        await stack.enter_async_context(cluster)
        await cluster.execute(double, 0)
        await crash(engines[0])
        results = await asyncio.gather(*(cluster.execute(double, number) for number in range(20)))
        assert results == list(range(0, 40, 2))


async def test_a_consumer_leaves_its_messages_to_the_group():
    has_started = asyncio.Event()

    async def hang(_: int) -> None:
        has_started.set()
        await asyncio.Event().wait()

    engine = Engine()
    broker = Broker(b"1")
    async with ScriptedConsumer(broker, hang, engine, max_attempts=3) as consumer:
        await has_started.wait()
        await crash(engine)
        await consumer._supervisor.wait_stopped()
        broker.new.append(Message("s", "1", b"2", None))
    assert len(broker.new) == 1
    assert broker.settled == []


CRASHING = """
import asyncio, gc
from holon_actors import Engine, flow
from holon_actors.cli.servers import serving

@flow(durable={is_durable})
async def double(number: int) -> int:
    return 2 * number

def crash_engines():
    gc.unfreeze()
    for value in gc.get_objects():
        if type(value) is Engine:
            value._supervisor.kill()

serving.announce = lambda *_, **__: asyncio.get_running_loop().call_soon(crash_engines)
"""


@pytest.mark.matrix
@pytest.mark.parametrize(
    "command",
    [
        f"worker --bind={LOOPBACK}",
        "worker --store={store}",
        "serve --http=0 --grpc=0",
        "serve --http=0 --store={store}",
        "node --name=shop --port=0",
    ],
)
async def test_a_command_exits_with_1(command, tmp_path):
    file = tmp_path / "crashing.py"
    file.write_text(CRASHING.format(is_durable="--store" in command))
    name, *options = command.format(store=tmp_path / "jobs.db").split()
    code, _, errors = await holon(name, str(file), *options)
    assert code == 1
    assert errors.strip().endswith("it is closed")
    assert "Traceback" not in errors
