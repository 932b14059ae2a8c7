"""After many ordinary operations of one kind, no payload is alive and no table has grown.

Each kind of operation has a *row*, which sets something up and yields the operation. A new kind of
operation gets a new row. The rows of Kafka and Redis are with the other tests of those services.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import pytest

from holon_actors import (
    Actor,
    ActorRef,
    ActorSystem,
    ClusterClient,
    Coordinator,
    Directive,
    DurableEngine,
    Engine,
    Entity,
    OneForOne,
    Remote,
    Worker,
    blocking,
    flow,
    flows,
    handler,
    remotable,
)
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from tests.support.leftovers import Payload, assert_no_leftovers

pytestmark = pytest.mark.system

LOOPBACK = "tcp://127.0.0.1:0"


class Row(NamedTuple):
    """`operate` gets what `place` yields. See `assert_no_leftovers` for `has_cycles`."""

    place: Callable[[], AbstractAsyncContextManager[Any]]
    operate: Callable[[Any], Awaitable[object]]
    has_cycles: bool = False


async def expect(error: type[Exception], call: Awaitable[object]) -> None:
    """Await a call that must fail. `pytest.raises` would keep the error in a cycle."""
    with suppress(error):
        await call
        pytest.fail(f"no {error.__name__}")


async def read_first(items: AsyncGenerator[Any]) -> None:
    async with aclosing(items):
        await anext(items)


# --- actors ---


@remotable
class Archive(Actor):
    """Holds a payload, and does with that of a message what the message says."""

    def __init__(self, payload: Payload | None = None) -> None:
        self.payload = payload

    def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case ["fail", _]:
                raise ValueError("corrupt")
            case ["ignore", _]:
                self.defer_reply()
            case ["schedule", payload]:
                self.schedule(3600, payload).cancel()
            case ["pipe", payload]:
                self.pipe_to_self(asyncio.sleep(0, payload))
        return message


@remotable
class Feed(Actor):
    """Has methods that never end by themselves, and one that does."""

    @handler
    def repeat(self, payload: Payload) -> Iterator[Payload]:
        yield from [payload] * 3

    @handler(concurrent=1_000)
    async def follow(self, payload: Payload) -> AsyncIterator[Payload]:
        while True:
            yield payload

    @handler(cancellable=True, concurrent=1_000)
    async def poll(self, payload: Payload) -> None:
        await asyncio.Event().wait()

    @handler
    def ping(self) -> None:
        pass


@asynccontextmanager
async def archive(**options: Any) -> AsyncIterator[ActorRef[Any]]:
    restart = OneForOne(max_restarts=1_000)
    async with ActorSystem(ask_timeout=60, supervision=restart) as system:
        yield system.spawn(Archive, **options)


class Nodes(NamedTuple):
    client: ActorSystem
    host: ActorSystem
    archive: ActorRef[Any]  # the client's reference to an actor of the host


@asynccontextmanager
async def nodes() -> AsyncIterator[Nodes]:
    stop = OneForOne(decide=lambda _: Directive.STOP)
    async with (
        ActorSystem("client", bind=LOOPBACK, heartbeat=30, ask_timeout=60) as client,
        ActorSystem("host", bind=LOOPBACK, heartbeat=30, supervision=stop) as host,
    ):
        yield Nodes(client, host, client.ref(host.spawn(Archive).address))


@asynccontextmanager
async def feed(*, is_remote: bool = False) -> AsyncIterator[ActorRef[Any]]:
    async with nodes() as (client, host, _):
        yield (
            client.spawn(Feed, dispatcher=Remote(host.endpoint)) if is_remote else host.spawn(Feed)
        )


async def read_all(ref: ActorRef[Any]) -> None:
    assert len([item async for item in ref.stream(Feed.repeat(Payload()), 60)]) == 3


async def leave_stream(ref: ActorRef[Any]) -> None:
    await read_first(ref.stream(Feed.follow(Payload()), 60))


async def cancel_poll(ref: ActorRef[Any]) -> None:
    polling = asyncio.ensure_future(ref.ask(Feed.poll(Payload()), 60))
    await asyncio.sleep(0)
    await ref.ask(Feed.ping(), 60)  # The poll has begun by then.
    polling.cancel()
    await asyncio.wait([polling])


async def tell_and_wait(ref: ActorRef[Any]) -> None:
    ref.tell(Payload())
    await ref.ask("done?")


async def use_once(system: ActorSystem, **options: Any) -> None:
    ref = system.spawn(Archive, Payload(), **options)
    await ref.ask("ready?")
    ref.stop()
    await ref.wait_stopped()


async def use_once_from_client(nodes: Nodes, *, fails: bool = False, by_name: bool = False) -> None:
    ref = nodes.host.spawn(Archive, Payload())
    address = str(ref.address).partition("#")[0] if by_name else str(ref.address)
    if fails:
        await expect(ValueError, nodes.client.ref(address).ask(["fail", None]))
    else:
        await nodes.client.ref(address).ask("ready?")
        ref.stop()
    await ref.wait_stopped()


async def visit(nodes: Nodes) -> None:
    async with ActorSystem(heartbeat=30, ask_timeout=60) as visitor:
        await visitor.ref(nodes.archive.address).ask(Payload())


ACTORS = {
    "tell": Row(archive, tell_and_wait),
    "ask": Row(archive, lambda ref: ref.ask(Payload())),
    "ask of a thread": Row(partial(archive, dispatcher="thread"), lambda ref: ref.ask(Payload())),
    "ask of a process": Row(partial(archive, dispatcher="process"), lambda ref: ref.ask(Payload())),
    "failed ask": Row(
        archive, lambda ref: expect(ValueError, ref.ask(["fail", Payload()])), has_cycles=True
    ),
    "ask that times out": Row(
        archive,
        lambda ref: expect(TimeoutError, ref.ask(["ignore", Payload()], 0.001)),
        has_cycles=True,
    ),
    "stream": Row(feed, read_all),
    "closed stream of an actor": Row(feed, leave_stream),
    "cancelled ask": Row(feed, cancel_poll, has_cycles=True),
    "stream of a remote child": Row(partial(feed, is_remote=True), read_all),
    "closed stream of a remote child": Row(
        partial(feed, is_remote=True), leave_stream, has_cycles=True
    ),
    "cancelled ask of a remote child": Row(
        partial(feed, is_remote=True), cancel_poll, has_cycles=True
    ),
    "cancelled timer": Row(archive, lambda ref: ref.ask(["schedule", Payload()])),
    "pipe": Row(archive, lambda ref: ref.ask(["pipe", Payload()])),
    "short-lived actor": Row(ActorSystem, use_once),
    "short-lived thread actor": Row(ActorSystem, partial(use_once, dispatcher="thread")),
    "remote tell": Row(nodes, lambda nodes: tell_and_wait(nodes.archive)),
    "remote ask": Row(nodes, lambda nodes: nodes.archive.ask(Payload())),
    "stopped actor of a peer": Row(nodes, use_once_from_client),
    "failed actor of a peer": Row(
        nodes, partial(use_once_from_client, fails=True), has_cycles=True
    ),
    "failed actor of a peer, by name": Row(
        nodes, partial(use_once_from_client, fails=True, by_name=True), has_cycles=True
    ),
    "short-lived remote child": Row(
        nodes,
        lambda nodes: use_once(nodes.client, dispatcher=Remote(nodes.host.endpoint)),
        has_cycles=True,
    ),
    "short-lived connection": Row(nodes, visit),
}


# --- flows, in each place where they can run ---


@flow
def measure(payload: Payload) -> int:
    return len(payload.text)


@flow
async def measure_async(payload: Payload) -> int:
    await asyncio.sleep(0)
    return len(payload.text)


@flow
def parse(payload: Payload) -> int:
    raise ValueError("corrupt")


@flow
async def parse_async(payload: Payload) -> int:
    await asyncio.sleep(0)
    raise ValueError("corrupt")


@flow
async def hang(payload: Payload) -> None:
    await asyncio.Event().wait()


@flow
async def repeat(payload: Payload) -> AsyncIterator[Payload]:
    for _ in range(3):
        yield payload


@flow(durable=True)
async def ingest(payload: Payload) -> int:
    def count_lines() -> int:
        return payload.text.count("\n")

    return await flows.step(measure, payload) + await flows.step(count_lines)


@dataclass
class Total:
    size: int = 0


class Quota(Entity[Total]):
    def receive(self, payload: Payload, sender: Any) -> None:
        self.state.size += len(payload.text)


SERVED: list[Any] = [measure, parse, repeat]
measure_twice = flows.parallel([measure, measure_async])


async def run_closure(engine: Engine, **options: Any) -> None:
    payload = Payload()
    await engine.execute(flow(lambda word: payload.text.count(word)), "a", timeout=60, **options)


async def use_own_engine(_: object) -> None:
    async with Engine() as engine:
        await engine.execute(measure, Payload())


@asynccontextmanager
async def blocking_engine() -> AsyncIterator[blocking.Engine]:
    with blocking.Engine() as engine:
        yield engine


ENGINES = {
    "sync call": Row(Engine, lambda engine: engine.execute(measure, Payload())),
    "async call": Row(Engine, lambda engine: engine.execute(measure_async, Payload())),
    "call in a process": Row(
        Engine, lambda engine: engine.execute(measure, Payload(), isolation="process")
    ),
    "composed call": Row(Engine, lambda engine: engine.execute(measure_twice, Payload())),
    "failed sync call": Row(
        Engine, lambda engine: expect(ValueError, engine.execute(parse, Payload())), has_cycles=True
    ),
    "failed async call": Row(
        Engine,
        lambda engine: expect(ValueError, engine.execute(parse_async, Payload())),
        has_cycles=True,
    ),
    "failed execution": Row(
        Engine, lambda engine: expect(ValueError, engine.submit(parse, Payload())), has_cycles=True
    ),
    "call that times out": Row(
        Engine, lambda engine: expect(TimeoutError, engine.execute(hang, Payload(), timeout=0.001))
    ),
    "closed stream": Row(
        Engine, lambda engine: read_first(engine.stream(repeat, Payload())), has_cycles=True
    ),
    "blocking call": Row(
        blocking_engine, lambda engine: asyncio.to_thread(engine.execute, measure, Payload())
    ),
    "flow of a request": Row(Engine, run_closure, has_cycles=True),
    "flow of a request, in a process": Row(
        Engine, partial(run_closure, isolation="process"), has_cycles=True
    ),
    "engine of a request": Row(Engine, use_own_engine),
}


@asynccontextmanager
async def http() -> AsyncIterator[HttpClient]:
    async with (
        HttpServer(flows=SERVED, port=0) as server,
        HttpClient(f"http://127.0.0.1:{server.port}") as client,
    ):
        yield client


@asynccontextmanager
async def grpc() -> AsyncIterator[GrpcClient]:
    async with (
        GrpcServer(flows=SERVED, port=0) as server,
        GrpcClient(f"127.0.0.1:{server.port}") as client,
    ):
        yield client


@asynccontextmanager
async def mesh() -> AsyncIterator[Router]:
    async with nodes() as (client, host, _), MeshNode("uploads", flows=SERVED, system=host) as node:
        await client.connect(node.endpoint, 60)
        async with Router(discovery=StaticDiscovery([node.endpoint]), system=client) as router:
            yield router


SERVERS = {
    "HTTP call": Row(http, lambda client: client.call("measure", asdict(Payload()))),
    "failed HTTP call": Row(
        http,
        lambda client: expect(HttpCallError, client.call("parse", asdict(Payload()))),
        has_cycles=True,
    ),
    "closed HTTP stream": Row(
        http, lambda client: read_first(client.stream("repeat", asdict(Payload()))), has_cycles=True
    ),
    "gRPC call": Row(grpc, lambda client: client.call("measure", asdict(Payload()))),
    "failed gRPC call": Row(
        grpc,
        lambda client: expect(GrpcCallError, client.call("parse", asdict(Payload()))),
        has_cycles=True,
    ),
    "closed gRPC stream": Row(
        grpc, lambda client: read_first(client.stream("repeat", asdict(Payload()))), has_cycles=True
    ),
    "mesh call": Row(mesh, lambda router: router.call("measure", Payload())),
    "failed mesh call": Row(
        mesh, lambda router: expect(ValueError, router.call("parse", Payload())), has_cycles=True
    ),
    "closed mesh stream": Row(
        mesh, lambda router: read_first(router.stream("repeat", Payload())), has_cycles=True
    ),
}


@asynccontextmanager
async def cluster() -> AsyncIterator[Coordinator]:
    async with Worker(flows=[measure, parse], bind=LOOPBACK, heartbeat=30) as worker:
        assert worker.endpoint is not None
        async with Coordinator([worker.endpoint], heartbeat=30, wait_for_workers=60) as coordinator:
            yield coordinator


async def submit_and_wait(coordinator: Coordinator) -> None:
    await (await coordinator.submit(measure, Payload()))


async def call_closure(coordinator: Coordinator) -> None:
    payload = Payload()
    await coordinator.execute(flow(lambda value: payload, name="measure"), payload)


@asynccontextmanager
async def store() -> AsyncIterator[DurableEngine]:
    with TemporaryDirectory() as directory:
        async with DurableEngine(
            f"{directory}/jobs.db", flows=[measure, parse, ingest], entities=[Quota]
        ) as engine:
            yield engine


JOBS = {
    "cluster call": Row(cluster, lambda coordinator: coordinator.execute(measure, Payload())),
    "failed cluster call": Row(
        cluster,
        lambda coordinator: expect(ValueError, coordinator.execute(parse, Payload())),
        has_cycles=True,
    ),
    "cluster call with a flow of a request": Row(cluster, call_closure, has_cycles=True),
    "cluster map": Row(
        cluster, lambda coordinator: read_first(coordinator.map(measure, [Payload()]))
    ),
    "submitted cluster job": Row(cluster, submit_and_wait),
    "stored job": Row(store, lambda engine: engine.execute(measure, Payload())),
    "failed stored job": Row(
        store, lambda engine: expect(Exception, engine.execute(parse, Payload())), has_cycles=True
    ),
    "durable job": Row(store, lambda engine: engine.execute(ingest, Payload()), has_cycles=True),
    "ask of an entity": Row(store, lambda engine: engine.ref(Quota, "ann").ask(Payload())),
}


class Mirror(Actor):
    def __init__(self, key: str) -> None:
        pass

    def receive(self, message: object, sender: object) -> object:
        return message


@asynccontextmanager
async def key_of_a_client() -> AsyncIterator[ActorRef[Any]]:
    async with ActorSystem("host", bind=LOOPBACK, heartbeat=30) as host:
        host.cluster.host(Mirror)
        async with ClusterClient(f"tcp://{host.endpoint}", heartbeat=30, ask_timeout=60) as keys:
            yield keys.ref(Mirror, "ada")


CLIENTS = {
    "ask of a client": Row(key_of_a_client, lambda mirror: mirror.ask(Payload())),
    "send of a client": Row(key_of_a_client, lambda mirror: mirror.send(Payload())),
}

ROWS = ACTORS | ENGINES | SERVERS | JOBS | CLIENTS


@pytest.mark.parametrize("row", ROWS.values(), ids=list(ROWS))
async def test_an_operation_leaves_nothing_behind(row: Row) -> None:
    # Each count would otherwise visit the millions of objects that earlier tests have left.
    gc.collect()
    gc.freeze()
    async with row.place() as place:
        await assert_no_leftovers(lambda: row.operate(place), has_cycles=row.has_cycles)
