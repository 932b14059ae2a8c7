"""A system or an engine that a request starts does not act as that caller for later requests."""

import asyncio
import functools
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager

import httpx
import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    DurableEngine,
    Engine,
    HttpServer,
    Unauthenticated,
    blocking,
    current_call,
    flow,
    flows,
    needs,
)
from holon_actors.compat import thespian
from holon_actors.distributed import Worker
from holon_actors.mesh import MeshNode

pytestmark = pytest.mark.system

ADA = ["ada", "Bearer ada"]
BOB = ["bob", "Bearer bob"]
NOBODY = [None, None]


def read_identity():
    call = current_call()
    try:
        caller = call.caller
    except Unauthenticated:
        caller = None
    return [caller, call.headers.get("authorization")]


class Reader(Actor):
    def receive(self, message, sender):
        return read_identity()


@flows.resource
def opener():
    return read_identity()


@flow
def read_opener(identity=needs(opener)) -> list:
    return identity


@asynccontextmanager
async def serve(function, **options):
    """Yield a function that calls `function` over HTTP, as the caller that it is given."""
    served = flow(function, name="call", **options)
    server = HttpServer(flows=[served], authenticate=lambda credentials: credentials.token)
    async with server, httpx.AsyncClient(base_url=server.address, timeout=60) as client:

        async def call_as(name):
            response = await client.post("/call", headers={"Authorization": f"Bearer {name}"})
            return response.raise_for_status().json()

        yield call_as


# Each of these functions starts a part, and returns a function that reads an identity within it.


def spawn_reader(system, **options):
    return functools.partial(system.spawn(Reader, **options).ask, "who")


async def open_part(part, stack, enters):
    if enters:
        return await stack.enter_async_context(part)
    if not isinstance(part, ActorSystem):
        await part.start()
    stack.push_async_exit(part)
    return part


def open_blocking_part(part, stack, enters):
    return stack.enter_context(part) if enters else stack.push(part)


async def start_system(stack, enters):
    return spawn_reader(await open_part(ActorSystem(), stack, enters))


async def start_thread_actor(stack, enters):
    return spawn_reader(await open_part(ActorSystem(), stack, enters), dispatcher="thread")


async def start_system_of_engine(stack, enters):
    return spawn_reader((await open_part(Engine(), stack, enters)).system)


async def start_system_of_durable_engine(stack, enters):
    engine = await open_part(DurableEngine(":memory:", flows=[read_opener]), stack, enters)
    return spawn_reader(engine.system)


async def start_blocking_system(stack, enters):
    system = open_blocking_part(blocking.ActorSystem(), stack, enters)
    return functools.partial(asyncio.to_thread, spawn_reader(system))


async def start_engine(stack, enters):
    engine = await open_part(Engine(), stack, enters)
    return lambda: engine.execute(read_opener)


async def start_durable_engine(stack, enters):
    engine = await open_part(DurableEngine(":memory:", flows=[read_opener]), stack, enters)
    return lambda: engine.execute(read_opener)


async def start_blocking_engine(stack, enters):
    engine = open_blocking_part(blocking.Engine(), stack, enters)
    return lambda: asyncio.to_thread(engine.execute, read_opener)


async def start_blocking_durable_engine(stack, enters):
    engine = blocking.DurableEngine(":memory:", flows=[read_opener])
    open_blocking_part(engine, stack, enters)
    return lambda: asyncio.to_thread(engine.execute, read_opener)


async def start_system_given_to_engine(stack, enters):
    system = await open_part(ActorSystem(), stack, enters)
    await stack.enter_async_context(Engine(system=system))
    return spawn_reader(system)


async def start_http_server(stack, enters):
    server = await open_part(HttpServer(flows=[read_opener]), stack, enters)
    return spawn_reader(server.systems[0])


async def start_mesh_node(stack, enters):
    node = await open_part(MeshNode("shop", port=0, flows=[read_opener]), stack, enters)
    return spawn_reader(node.system)


async def start_worker(stack, enters):
    worker = Worker(flows=[read_opener], bind="tcp://127.0.0.1:0")
    return spawn_reader((await open_part(worker, stack, enters)).system)


async def start_thespian_system(stack, enters):
    system = thespian.ActorSystem(transientUnique=True)
    stack.callback(system.shutdown)
    return functools.partial(asyncio.to_thread, spawn_reader(system.holon))


SYSTEMS = [
    start_system,
    start_thread_actor,
    start_system_of_engine,
    start_system_of_durable_engine,
    start_system_given_to_engine,
    start_blocking_system,
]
ENGINES = [start_engine, start_durable_engine, start_blocking_engine, start_blocking_durable_engine]
OTHERS = [start_http_server, start_mesh_node, start_worker, start_thespian_system]


@pytest.mark.parametrize("start", [*SYSTEMS, *ENGINES, *OTHERS])
async def test_a_part_that_a_call_only_starts_never_has_its_identity(start):
    async def start_and_read() -> list:
        read = await start(stack, enters=False)
        return await read()

    async with AsyncExitStack() as stack, serve(start_and_read) as call_as:
        assert await call_as("ada") == NOBODY


@pytest.mark.parametrize("start", [*SYSTEMS, *ENGINES])
async def test_a_part_that_a_call_enters_has_its_identity(start):
    async def enter_and_read() -> list:
        async with AsyncExitStack() as stack:
            read = await start(stack, enters=True)
            return await read()

    async with serve(enter_and_read) as call_as:
        assert [await call_as("ada"), await call_as("bob")] == [ADA, BOB]


@pytest.mark.parametrize("start", [*SYSTEMS, *ENGINES, *OTHERS])
async def test_a_part_that_stays_open_loses_the_identity_with_its_call(start):
    read = None

    async def use_shared_part() -> list:
        nonlocal read
        if read is None:
            read = await start(stack, enters=True)
            if start in ENGINES:
                return []  # A resource would keep the value that it has read.
        return await read()

    async with AsyncExitStack() as stack, serve(use_shared_part) as call_as:
        await call_as("ada")
        assert await call_as("bob") == NOBODY


async def test_a_task_that_outlives_its_call_lends_the_identity_until_it_ends():
    has_responded = asyncio.Event()
    tasks = []

    async def export():
        read = await start_system(stack, enters=True)
        await has_responded.wait()
        return read, await read()

    async def start_export() -> list:
        tasks.append(asyncio.create_task(export()))
        return []

    async with AsyncExitStack() as stack, serve(start_export) as call_as:
        await call_as("ada")
        has_responded.set()
        read, during_task = await tasks[0]
        assert [during_task, await read()] == [ADA, NOBODY]


SHARED_PARTS = ExitStack()


@functools.cache
def enter_shared_system():
    return spawn_reader(SHARED_PARTS.enter_context(blocking.ActorSystem()))


def read_shared_system() -> list:
    return enter_shared_system()()


@pytest.mark.parametrize("isolation", ["inline", "thread", "process"])
async def test_a_sync_flow_lends_the_identity_for_its_call(isolation):
    enter_shared_system.cache_clear()
    with SHARED_PARTS:
        async with serve(read_shared_system, isolation=isolation, max_concurrency=1) as call_as:
            assert [await call_as("ada"), await call_as("bob")] == [ADA, NOBODY]


async def test_an_engine_that_is_entered_again_has_the_new_caller():
    engine = DurableEngine(":memory:", flows=[read_opener])

    async def enter_and_read() -> list:
        async with engine:
            return await engine.execute(read_opener)

    async with serve(enter_and_read) as call_as:
        assert [await call_as("ada"), await call_as("bob")] == [ADA, BOB]


def read_unentered_system() -> list:
    system = blocking.ActorSystem()
    try:
        return spawn_reader(system)()
    finally:
        system.shutdown()


@pytest.mark.parametrize("isolation", ["thread", "process"])
async def test_an_identity_from_as_caller_stays(isolation):
    async with Engine() as engine:
        with flows.as_caller("cron"):
            identity = await engine.execute(flow(read_unentered_system), isolation=isolation)
    assert identity == ["cron", None]
