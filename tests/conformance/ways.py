"""The ways of running a flow. Each starts once, and yields a function that makes one call."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from unittest.mock import ANY
from uuid import uuid4

import pytest

from holon_actors import (
    Args,
    Coordinator,
    DurableEngine,
    Engine,
    Flow,
    GrpcClient,
    GrpcServer,
    HttpClient,
    HttpServer,
    KafkaRunner,
    MeshNode,
    RedisStreamConsumer,
    Router,
    Worker,
    blocking,
    coerce_input,
    flow,
    flows,
    mesh,
    testing,
)
from holon_actors.cli.main import cli
from holon_actors.flows.errors import mark_in_flow
from holon_actors.flows.inputs import NO_INPUT, bind_input
from holon_actors.flows.signatures.contract import read_parameters
from holon_actors.mesh import StaticDiscovery
from tests.cli.conftest import runner
from tests.conformance import catalog
from tests.conformance.catalog import FLOWS
from tests.conformance.endings import Ending, Failure, ending_of
from tests.distributed.backend_clusters import Foreign

Run = Callable[[Flow[Any, Any], Any], Awaitable[Ending]]


def streams(f: Flow[Any, Any]) -> bool:
    return f in (catalog.count, catalog.async_items, catalog.decorated_count)


FUNCTIONS = [f for f in FLOWS if not streams(f)]


def _given(value: Any) -> tuple[Any, ...]:
    """Return the arguments that pass an input, so that the default of each method is tested."""
    return () if value is NO_INPUT else (value,)


# --- engines ---


@asynccontextmanager
async def engine(**options: Any) -> AsyncIterator[Run]:
    async with Engine() as running:

        def run(f, value):
            method = running.stream if streams(f) else running.execute
            # A thread has no event loop.
            is_possible = not (f.is_async and options.get("isolation") == "thread")
            return ending_of(method(f, *_given(value), **(options if is_possible else {})))

        yield run


@asynccontextmanager
async def blocking_engine() -> AsyncIterator[Run]:
    with blocking.Engine() as running:

        async def items(f, value):
            for item in running.stream(f, *_given(value)):
                yield item

        async def result(f, value):
            return running.execute(f, *_given(value))

        yield lambda f, value: ending_of((items if streams(f) else result)(f, value))


# --- jobs ---

_IN_MEMORY = partial(DurableEngine, ":memory:")


@asynccontextmanager
async def job(make=_IN_MEMORY, *, by_name=False) -> AsyncIterator[Run]:
    async with make(flows=FUNCTIONS) as running:

        async def result(f, value):
            return await (await running.submit(f.meta.name if by_name else f, *_given(value)))

        yield lambda f, value: ending_of(result(f, value))


async def _as_step(f, value):
    """A step is a direct call, which validates nothing. Its error is one within the function."""
    given = coerce_input(f, value)
    if f is catalog.mapped:
        given = Args(given)
    arguments = bind_input(f.meta.name, read_parameters(f), given)
    try:
        return await flows.step(f, *arguments.args, **arguments.kwargs)
    except Exception as error:
        mark_in_flow(error)
        raise


async def _as_child(f, value):
    return await flows.child(f).apply(coerce_input(f, value))


@asynccontextmanager
async def in_durable_function(call) -> AsyncIterator[Run]:
    calls, endings = [], {}

    @flow(durable=True)
    async def parent(number: int) -> None:
        endings[number] = await ending_of(call(*calls[number]))

    async with _IN_MEMORY(flows=[parent, *FUNCTIONS]) as running:

        async def run(f, value):
            number = len(calls)
            calls.append((f, value))
            await (await running.submit(parent, number))
            return endings[number]

        yield run


# --- nodes ---


def _calling(client: Any, name_of=lambda f: f.meta.name, **options: Any) -> Run:
    def run(f, value):
        method = client.stream if streams(f) else client.call
        return ending_of(method(name_of(f), *_given(value)), **options)

    return run


@asynccontextmanager
async def router() -> AsyncIterator[Run]:
    async with (
        MeshNode("catalog", port=0, flows=FLOWS) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as client,
    ):
        yield _calling(client)


@asynccontextmanager
async def _gateway(*own: Flow[Any, Any]) -> AsyncIterator[MeshNode]:
    """Yield a node that knows the node with the catalog."""
    async with (
        MeshNode("catalog", port=0, flows=FLOWS) as node,
        MeshNode("gateway", port=0, flows=own, discovery=StaticDiscovery([node.endpoint])) as first,
    ):
        yield first


@asynccontextmanager
async def from_another_node() -> AsyncIterator[Run]:
    calls, endings = [], []

    @flow
    async def relay() -> None:
        f, value = calls.pop()
        endings.append(await ending_of(mesh.call(f.meta.name, *_given(value))))

    async with (
        _gateway(relay) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as client,
    ):

        async def run(f, value):
            calls.append((f, value))
            await client.call("relay")
            return endings.pop()

        yield run


@asynccontextmanager
async def coordinator(*, by_name: bool = False) -> AsyncIterator[Run]:
    async with (
        Worker(bind="tcp://127.0.0.1:0", flows=FUNCTIONS) as worker,
        Coordinator(workers=[worker.endpoint]) as running,
    ):
        yield lambda f, value: ending_of(
            running.execute(f.meta.name if by_name else f, *_given(value))
        )


@asynccontextmanager
async def backend(kind: str) -> AsyncIterator[Run]:
    cluster = Foreign(kind)
    try:
        with pytest.MonkeyPatch.context() as patch:
            async with cluster.coordinator(patch) as running:
                yield lambda f, value: ending_of(running.execute(f, *_given(value)))
    finally:
        cluster.end()


# --- servers ---


def _failure_of_response(error: Any) -> Failure:
    return Failure(error.code.name, text=str(error))


@asynccontextmanager
async def http() -> AsyncIterator[Run]:
    async with HttpServer(port=0, flows=FLOWS) as server, HttpClient(server.address) as client:
        yield _calling(client, lambda f: f"/{f.meta.name}", failure_of=_failure_of_response)


@asynccontextmanager
async def grpc() -> AsyncIterator[Run]:
    async with GrpcServer(port=0, flows=FLOWS) as server, GrpcClient(server.address) as client:
        yield _calling(client, failure_of=_failure_of_response)


# --- commands ---


def _command(f: Flow[Any, Any], value: Any, *words: str) -> Ending:
    given = [] if value is NO_INPUT else ["--input", json.dumps(value)]
    ended = runner().invoke(cli, [*words, *given, "--json"])
    if streams(f):
        result = list(map(json.loads, ended.stdout.splitlines()))
    else:
        result = json.loads(ended.stdout or "null")
    if ended.exit_code == 0:
        return Ending(result)
    error = json.loads(ended.stderr.splitlines()[-1])["error"]
    outcome = {1: "FAILED", 2: "INVALID_INPUT"}[ended.exit_code]
    return Ending(result, Failure(outcome, error["type"], error["message"]))


@asynccontextmanager
async def holon_run() -> AsyncIterator[Run]:
    yield lambda f, value: asyncio.to_thread(
        _command, f, value, "run", f"{catalog.__name__}:{f.meta.name}"
    )


@asynccontextmanager
async def holon_call() -> AsyncIterator[Run]:
    """The node that the command calls forwards each call."""
    async with _gateway() as node:
        yield lambda f, value: asyncio.to_thread(
            _command, f, value, "call", f.meta.name, "--on", node.endpoint
        )


# --- consumers ---

_WITHOUT_DATA = "the field 'data' is missing, so the flow had no input: "


def _ending_of_message(data: bytes | None, error: bytes | None) -> Ending:
    if error is None:
        return Ending(json.loads(data or b"null"))
    cls, _, text = error.decode().removeprefix(_WITHOUT_DATA).partition(": ")
    return Ending(failure=Failure(ANY, cls, text))  # a dead letter has no exit code


def _bytes_of(value: Any) -> bytes | None:
    return None if value is NO_INPUT else json.dumps(value).encode()


@asynccontextmanager
async def redis(redis_url: str) -> AsyncIterator[Run]:
    from redis.asyncio import Redis  # only for this tier

    async with Redis.from_url(redis_url) as client, Engine() as shared:

        async def run(f, value):
            stream, data = uuid4().hex, _bytes_of(value)
            ends = {"output": f"{stream}.out", "dlq": f"{stream}.dead"}
            options = {"group": "g", "flow": f, "max_attempts": 1, "engine": shared, **ends}
            async with RedisStreamConsumer(url=redis_url, stream=stream, **options):
                await client.xadd(stream, {"at": "noon"} if data is None else {"data": data})
                [(_, [(_, fields)])] = await client.xread(dict.fromkeys(ends.values(), 0), block=0)
            return _ending_of_message(fields.get(b"data"), fields.get(b"error"))

        yield run


@asynccontextmanager
async def kafka(bootstrap: str) -> AsyncIterator[Run]:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer  # only for this tier

    from tests.integrations.kafka.conftest import Topics, running

    place = uuid4().hex[:8]
    sources = {f.meta.name: f"{place}.{f.meta.name}" for f in FUNCTIONS}
    ends = {"output": f"{place}.out", "dlq": f"{place}.dead"}
    await Topics(bootstrap).make(*sources.values(), *ends.values(), partitions=1)
    reader = AIOKafkaConsumer(
        *ends.values(), bootstrap_servers=bootstrap, auto_offset_reset="earliest"
    )
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap)
    async with running(reader), running(producer), Engine() as shared:

        async def run(f, value):
            await producer.send_and_wait(sources[f.meta.name], _bytes_of(value), key=b"key")
            record = await reader.getone()
            return _ending_of_message(record.value, dict(record.headers).get("holon-error"))

        async def consume(f):  # each in a task, as a runner takes a second to start and to stop
            topic = sources[f.meta.name]
            options = {"group": topic, "flow": f, "max_attempts": 1, "engine": shared, **ends}
            async with KafkaRunner(bootstrap=bootstrap, topic=topic, **options):
                await is_over.wait()

        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as runners:
            for f in FUNCTIONS:
                runners.create_task(consume(f))
            yield run
            is_over.set()


@dataclass(frozen=True)
class Way:
    """`kind` is the word for it in the manual's table. `start` gets the values of `fixtures`."""

    kind: str
    start: Callable[..., Any]
    mark: Any = ()
    fixtures: tuple[str, ...] = ()


_SYSTEM, _services = pytest.mark.system, pytest.mark.services
WAYS = {
    "thread": Way("engines", partial(engine, isolation="thread")),
    "process": Way("processes", partial(engine, isolation="process"), _SYSTEM),
    "blocking": Way("engines", blocking_engine),
    "job": Way("jobs", job),
    "job-by-name": Way("jobs", partial(job, by_name=True)),
    "test-engine": Way("jobs", partial(job, testing.TestEngine)),
    "step": Way("jobs", partial(in_durable_function, _as_step)),
    "child": Way("jobs", partial(in_durable_function, _as_child)),
    "router": Way("routers", router, _SYSTEM),
    "mesh-call": Way("mesh.call", from_another_node, _SYSTEM),
    "coordinator": Way("clusters", coordinator, _SYSTEM),
    "coordinator-by-name": Way("clusters", partial(coordinator, by_name=True), _SYSTEM),
    "dask": Way("Dask and Ray", partial(backend, "dask"), _services("backends")),
    "ray": Way("Dask and Ray", partial(backend, "ray"), _services("backends")),
    "http": Way("HTTP", http, _SYSTEM),
    "grpc": Way("gRPC", grpc, _SYSTEM),
    "holon-run": Way("holon run", holon_run, _SYSTEM),
    "holon-call": Way("holon call", holon_call, _SYSTEM),
    "redis": Way("Redis", redis, _services("redis"), ("redis_url",)),
    "kafka": Way("Kafka", kafka, _services("kafka"), ("bootstrap",)),
}


def parameters(*, on_backends: bool) -> list[Any]:
    """Return the ways as parameters of a test, each in its tier."""
    return [
        pytest.param(way, id=name, marks=way.mark)
        for name, way in WAYS.items()
        if (way.kind == "Dask and Ray") == on_backends
    ]
