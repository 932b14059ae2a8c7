"""Every way in which a result leaves code that refills one object for its next result.

A *way* gets a `Refill`, has it produce the numbers of `NUMBERS`, and returns what has arrived.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import numpy as np

from holon_actors import (
    Actor,
    ActorSystem,
    Coordinator,
    DurableEngine,
    Engine,
    Entity,
    GrpcClient,
    GrpcServer,
    HttpClient,
    HttpServer,
    KafkaRunner,
    MeshNode,
    RedisStreamConsumer,
    Remote,
    Router,
    Worker,
    flow,
    flows,
    handler,
    remotable,
)
from holon_actors.mesh import StaticDiscovery

NUMBERS = list(range(8))
LENGTH = 2_500  # An array of this length is large enough to be sent without a copy.
NODE: dict[str, Any] = {"bind": "tcp://127.0.0.1:0", "heartbeat": 30}


class Refill:
    """Returns the same object at each call, filled with the given number, or else a copy of it."""

    def __init__(self, kind: str, returns_copy: bool = False) -> None:
        self.kind = kind
        self.arguments = (kind, returns_copy)  # A remote child builds its own from these.
        self._returns_copy = returns_copy
        self._list = [0] * LENGTH
        self._array = np.zeros(LENGTH, "int64")

    def __call__(self, number: int) -> Any:
        result = self._fill(number)
        return result.copy() if self._returns_copy else result

    def _fill(self, number: int) -> Any:
        if self.kind == "list":
            self._list[:] = [number] * LENGTH
            return self._list
        self._array.flags.writeable = True
        self._array[:] = number
        result = self._array[:] if self.kind == "read-only view" else self._array
        result.flags.writeable = self.kind == "array"
        return result


def function_flow(refill, isolation, **options):
    def produce(number: int):
        return refill(number)

    async def produce_async(number: int):
        await asyncio.sleep(0)
        return refill(number)

    function = produce_async if isolation == "loop" else produce
    return flow(function, name="produce", isolation=isolation, **options)


def generator_flow(refill, isolation):
    def produce(numbers: list[int]) -> Iterator[Any]:
        yield from map(refill, numbers)

    async def produce_async(numbers: list[int]) -> AsyncIterator[Any]:
        for number in numbers:
            yield refill(number)

    function = produce_async if isolation == "loop" else produce
    return flow(function, name="produce", isolation=isolation)


# --- actors ---


@remotable
class Producer(Actor):
    def __init__(self, kind: str, returns_copy: bool) -> None:
        self.refill = Refill(kind, returns_copy)

    def receive(self, number, sender):
        return self.refill(number)


@remotable
class Streamer(Actor):
    def __init__(self, kind: str, returns_copy: bool) -> None:
        self.refill = Refill(kind, returns_copy)

    @handler
    def produce(self):
        yield from map(self.refill, NUMBERS)


async def ask_all(ref):
    return await asyncio.gather(*(ref.ask(number, timeout=60) for number in NUMBERS))


class Asker(Actor):
    async def receive(self, producer, sender):
        return await ask_all(producer)


async def local_actor(refill, dispatcher):
    async with ActorSystem() as system:
        return await ask_all(system.spawn(Producer, *refill.arguments, dispatcher=dispatcher))


async def asker_in_process(refill, dispatcher):
    async with ActorSystem(ask_timeout=60) as system:
        producer = system.spawn(Producer, *refill.arguments, dispatcher=dispatcher)
        return await system.spawn(Asker, dispatcher="process").ask(producer)


async def remote_actor(refill, dispatcher):
    async with ActorSystem("app", **NODE) as app, ActorSystem("host", **NODE) as host:
        producer = host.spawn(Producer, *refill.arguments, dispatcher=dispatcher)
        return await ask_all(app.ref(producer.address))


async def remote_child(refill, dispatcher):
    async with ActorSystem("app", **NODE) as app, ActorSystem("host", **NODE) as host:
        on_host = Remote(str(host.endpoint), dispatcher=dispatcher)
        return await ask_all(app.spawn(Producer, *refill.arguments, dispatcher=on_host))


async def local_stream(refill, dispatcher):
    async with ActorSystem() as system:
        streamer = system.spawn(Streamer, *refill.arguments, dispatcher=dispatcher)
        return [item async for item in streamer.stream(Streamer.produce(), timeout=60)]


async def remote_child_stream(refill, dispatcher):
    async with ActorSystem("app", **NODE) as app, ActorSystem("host", **NODE) as host:
        on_host = Remote(str(host.endpoint), dispatcher=dispatcher)
        streamer = app.spawn(Streamer, *refill.arguments, dispatcher=on_host)
        return [item async for item in streamer.stream(Streamer.produce(), timeout=60)]


async def remote_pool(routing, refill, dispatcher):
    async with ActorSystem("app", **NODE) as app, ActorSystem("host", **NODE) as host:
        pool = host.spawn_pool(
            Producer, *refill.arguments, size=1, routing=routing, dispatcher=dispatcher
        )
        replies = await ask_all(app.ref(pool.address))
        return [only for (only,) in replies] if routing == "broadcast" else replies


# --- servers ---


@asynccontextmanager
async def mesh(served):
    async with (
        MeshNode("producer", port=0, flows=[served]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        yield router, "produce"


@asynccontextmanager
async def http(served):
    server = HttpServer(port=0, flows=[served])
    async with server, HttpClient(server.address) as client:
        yield client, "/produce"


@asynccontextmanager
async def grpc(served):
    server = GrpcServer(port=0, flows=[served])
    async with server, GrpcClient(server.address) as client:
        yield client, "produce"


async def calls(serve, refill, isolation):
    async with serve(function_flow(refill, isolation, max_concurrency=1)) as (client, name):
        return await asyncio.gather(*(client.call(name, number) for number in NUMBERS))


async def stream(serve, refill, isolation):
    async with serve(generator_flow(refill, isolation)) as (client, name):
        return [item async for item in client.stream(name, NUMBERS)]


# --- clusters ---


@asynccontextmanager
async def cluster_of(served):
    worker = Worker(flows=[served], max_concurrency=1, **NODE)
    async with worker, Coordinator([worker.endpoint], heartbeat=30) as cluster:
        yield cluster


async def cluster_items(refill, isolation):
    async with cluster_of(function_flow(refill, isolation)) as cluster:
        return [result async for result in cluster.map("produce", NUMBERS)]


async def cluster_jobs(refill, isolation):
    async with cluster_of(function_flow(refill, isolation)) as cluster:
        jobs = await asyncio.gather(*(cluster.submit("produce", number) for number in NUMBERS))
        return [await job for job in jobs]


async def cluster_slices(refill, isolation, *, is_submitted=False):
    def produce(numbers: list[int]):
        return refill(*numbers)

    async def produce_async(numbers: list[int]):
        return refill(*numbers)

    served = flow(produce_async if isolation == "loop" else produce, isolation=isolation)
    options = {"partition": "numbers", "slice_size": 1, "reduce": list}
    async with cluster_of(served) as cluster:
        if is_submitted:
            return await (await cluster.submit(served.meta.name, NUMBERS, **options))
        return await cluster.execute(served.meta.name, NUMBERS, **options)


# --- engines ---


async def engine_calls(refill, isolation):
    produce = function_flow(refill, isolation, max_concurrency=1)
    async with Engine() as engine:
        return await asyncio.gather(*(engine.submit(produce, number) for number in NUMBERS))


async def engine_stream(refill, isolation):
    async with Engine() as engine:
        return [item async for item in engine.stream(generator_flow(refill, isolation), NUMBERS)]


# --- consumers ---


async def redis(refill, isolation, redis_url):
    from redis.asyncio import Redis  # only for this tier

    source = uuid4().hex
    output = f"{source}.out"
    options = {"group": "g", "flow": function_flow(refill, isolation, max_concurrency=1)}
    results = []
    async with (
        Redis.from_url(redis_url) as client,
        RedisStreamConsumer(url=redis_url, stream=source, output=output, **options),
    ):
        together = client.pipeline()
        for number in NUMBERS:
            together.xadd(source, {"data": number})
        await together.execute()
        last_id = 0
        for _ in NUMBERS:
            [(_, [(last_id, fields)])] = await client.xread({output: last_id}, count=1, block=0)
            results.append(json.loads(fields[b"data"]))
    return sorted(results)


async def kafka(refill, isolation, bootstrap):
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer  # only for this tier

    from tests.integrations.kafka.conftest import Topics, running

    source = uuid4().hex
    output = f"{source}.out"
    await Topics(bootstrap).make(source, output, partitions=1)
    reader = AIOKafkaConsumer(output, bootstrap_servers=bootstrap, auto_offset_reset="earliest")
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap)
    options = {"group": source, "flow": function_flow(refill, isolation, max_concurrency=1)}
    async with running(reader), running(producer):
        for number in NUMBERS:
            await producer.send_and_wait(source, b"%d" % number, key=b"%d" % number)
        async with KafkaRunner(bootstrap=bootstrap, topic=source, output=output, **options):
            return sorted([json.loads((await reader.getone()).value) for _ in NUMBERS])


# --- jobs and entities ---


async def steps(refill, isolation, *, are_concurrent=False):
    produce = function_flow(refill, isolation, max_concurrency=1)

    async def step(number):
        return await flows.step(produce, number)

    @flow(durable=True)
    async def collect():
        if are_concurrent:
            return await asyncio.gather(*map(step, NUMBERS))
        return [await step(number) for number in NUMBERS]

    async with DurableEngine(":memory:", flows=[collect]) as engine:
        return await (await engine.submit(collect))


async def stored_jobs(refill, isolation):
    produce = function_flow(refill, isolation, max_concurrency=1)
    async with DurableEngine(":memory:", flows=[produce]) as engine:
        jobs = await asyncio.gather(*(engine.submit(produce, number) for number in NUMBERS))
        return [await job for job in jobs]


@dataclass
class Turns:
    count: int = 0


async def entity(refill, _place):
    class Source(Entity[Turns]):
        def receive(self, number: int, sender):
            self.state.count += 1
            return refill(number)

    async with DurableEngine(":memory:", entities=[Source]) as engine:
        return await ask_all(engine.ref(Source, "only"))
