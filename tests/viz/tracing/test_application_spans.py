"""Holon's spans and those of an application with OpenTelemetry form one trace."""

import asyncio
import subprocess
import sys

import pytest

pytest.importorskip("opentelemetry.sdk")

from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider

from holon_actors import (
    Actor,
    ActorSystem,
    DurableEngine,
    Engine,
    HttpServer,
    PerNode,
    Remote,
    blocking,
    flow,
    handler,
    remotable,
)
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient
from holon_actors.trace_context import current_trace
from holon_actors.viz import TraceRecorder
from tests.actors.kit import PATIENT
from tests.integrations.http.kit import in_process

provider = TracerProvider(shutdown_on_exit=False)
in_span = provider.get_tracer("shop").start_as_current_span
ISOLATIONS = ["inline", "thread", pytest.param("process", marks=pytest.mark.system)]


def id_of(span):
    return f"{span.get_span_context().span_id:016x}"


@flow
def query(number: int = 0) -> str:
    """Make a span as a library does, and return the id of its parent."""
    with in_span("SELECT") as span:
        return "" if span.parent is None else f"{span.parent.span_id:016x}"


@flow(durable=True)
async def order(number: int) -> str:
    return await awaited_query(number)


@flow
async def awaited_query(number: int) -> str:
    return query(number)


def ancestors(recorder, span_id):
    """Return the kinds of Holon's spans from this one upwards, and the id above them."""
    by_id = {span.span_id: span for span in recorder.spans}
    kinds = []
    while span_id in by_id:
        kinds.append(by_id[span_id].kind)
        span_id = by_id[span_id].parent_id
    return [*kinds, span_id]


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_a_flow_lies_between_the_spans_of_its_caller_and_its_library(isolation):
    async with Engine(isolation=isolation) as engine:
        with in_span("request") as request:
            assert await engine.execute(query, 1) == id_of(request)
            with TraceRecorder(engine.system) as recorder:
                parent = await engine.execute(query, 1)
            assert trace.get_current_span() is request

    assert ancestors(recorder, parent) == ["node", id_of(request)]


@pytest.mark.parametrize("submitted", [query, order])
async def test_a_job_continues_the_span_of_its_submit(submitted):
    async with (
        ActorSystem("shop") as system,
        TraceRecorder(system) as recorder,
        DurableEngine(":memory:", [submitted], system=system) as engine,
    ):
        with in_span("request") as request:
            job = await engine.submit(submitted, 1)
        parent = await job

    assert ancestors(recorder, parent) == ["node", "job", id_of(request)]


def test_without_a_recorder_a_step_has_the_span_and_the_baggage_of_the_submit():
    @flow
    def tenant() -> list:
        return [query(), baggage.get_baggage("tenant")]

    with blocking.DurableEngine(":memory:", [tenant]) as engine, in_span("request") as request:
        token = context.attach(baggage.set_baggage("tenant", "7"))
        job = engine.submit(tenant)
        context.detach(token)

        assert job.result() == [id_of(request), "7"]


async def test_a_job_does_not_belong_to_the_span_in_which_its_engine_has_started():
    engine = DurableEngine(":memory:", [order])
    with in_span("startup"):
        await engine.start()
    try:
        assert await engine.execute(order, 1) == ""
    finally:
        await engine.shutdown()


async def test_a_message_continues_the_span_of_its_sender(monkeypatch):
    class Clerk(Actor):
        def receive(self, message, sender):
            return query()

    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    async with ActorSystem("shop") as system, TraceRecorder(system) as recorder:
        clerk = system.spawn(Clerk)
        with in_span("request") as request:
            parent = await clerk.ask("hello")

    assert ancestors(recorder, parent) == ["message", id_of(request)]


@remotable
class Tracker(Actor):
    def receive(self, message, sender):
        return current_trace.get().trace_id


@pytest.mark.system
@pytest.mark.parametrize("routing", ["round-robin", "first-free"])
async def test_a_message_to_a_pool_on_each_node_joins_the_trace_of_its_sender(monkeypatch, routing):
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    async with (
        ActorSystem("host", bind="tcp://127.0.0.1:0") as host,
        ActorSystem("shop") as system,
        TraceRecorder(host),
        TraceRecorder(system),
    ):
        on_host = Remote(host.endpoint)
        pool = system.spawn_pool(Tracker, size=PerNode(1), routing=routing, dispatcher=on_host)
        with in_span("request") as request:
            trace_id = await pool.ask("hello")

    assert trace_id == f"{request.get_span_context().trace_id:032x}"


@remotable
class Stock(Actor):
    """Each handler makes a span, and gives the id of its parent."""

    @handler
    def count(self) -> str:
        return query()

    @handler
    async def reserve(self) -> str:
        await asyncio.sleep(0)
        return query()

    @handler
    def list_items(self):
        yield query()

    @handler
    async def follow_items(self):
        await asyncio.sleep(0)
        yield query()


@remotable
class ConcurrentStock(Actor):
    @handler(concurrent=2)
    async def order(self) -> str:
        await asyncio.sleep(0)
        return query()


PLACES = [
    "loop",
    "thread",
    pytest.param("process", marks=pytest.mark.system),
    pytest.param("remote loop", marks=pytest.mark.system),
    pytest.param("remote thread", marks=pytest.mark.system),
    pytest.param("remote process", marks=[pytest.mark.system, pytest.mark.full]),
]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    "routing", [None, pytest.param("round-robin", marks=pytest.mark.full), "first-free"]
)
async def test_the_spans_of_each_kind_of_handler_are_children_of_its_message(
    monkeypatch, place, routing
):
    def spawn(cls):
        if routing is None:
            return system.spawn(cls, dispatcher=dispatcher)
        return system.spawn_pool(cls, size=1, routing=routing, dispatcher=dispatcher)

    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    is_remote = place.startswith("remote ")
    async with (
        ActorSystem("host", bind="tcp://127.0.0.1:0" if is_remote else None, **PATIENT) as host,
        ActorSystem("shop", **PATIENT) as system,
        TraceRecorder(host) as host_recorder,
        TraceRecorder(system) as home_recorder,
    ):
        dispatcher = Remote(host.endpoint, dispatcher=place.split()[1]) if is_remote else place
        stock = spawn(Stock)
        with in_span("request") as request:
            parents = [await stock.ask(Stock.count()), await stock.ask(Stock.reserve())]
            parents += [parent async for parent in stock.stream(Stock.list_items())]
            parents += [parent async for parent in stock.stream(Stock.follow_items())]
            if "thread" not in place:  # A thread has no concurrent methods.
                parents.append(await spawn(ConcurrentStock).ask(ConcurrentStock.order()))
        await system.shutdown()

    recorder = host_recorder if is_remote else home_recorder
    assert len(set(parents)) == len(parents) >= 4
    for parent in parents:
        assert ancestors(recorder, parent) == ["message", id_of(request)]


@pytest.mark.parametrize("dispatcher", PLACES[:3])
async def test_the_span_of_a_message_does_not_reach_the_next_message(monkeypatch, dispatcher):
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    async with ActorSystem("shop", **PATIENT) as system, TraceRecorder(system, sample=0):
        stock = system.spawn(Stock, dispatcher=dispatcher)
        for message in (Stock.count(), Stock.reserve()):
            with in_span("request"):
                assert await stock.ask(message) != ""
            assert [await stock.ask(Stock.count()), await stock.ask(Stock.reserve())] == ["", ""]


async def test_a_mounted_route_continues_the_middleware_and_has_the_standard_attributes():
    def item(number: int) -> str:
        trace.get_current_span().set_attribute("item", number)
        return query()

    async with (
        Engine() as engine,
        TraceRecorder(engine.system) as recorder,
        in_process({"GET /items/{number}": item}, engine=engine) as http,
    ):
        with in_span("middleware") as request:
            response = await http.get("/items/7")
        await http.get("/items/seven")

    assert ancestors(recorder, response.json()) == ["node", "served", id_of(request)]
    assert request.attributes == {"item": 7}
    valid, invalid = (span.attributes for span in recorder.spans if span.kind == "served")
    assert valid["http.request.method"] == "GET"
    assert valid["http.route"] == "/items/{number}"
    assert valid["url.path"] == "/items/7"
    assert valid["http.response.status_code"] == 200
    assert invalid["http.response.status_code"] == 422


@pytest.mark.system
@pytest.mark.parametrize(("serve", "connect"), [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_a_call_has_the_span_of_its_client_and_not_that_of_the_startup(serve, connect):
    server = serve(flows=[query])
    with in_span("startup"):
        await server.start()
    try:
        async with connect(server.address) as client:
            assert await client.call("query", 1) == ""
            with in_span("request") as request:
                assert await client.call("query", 1) == id_of(request)
    finally:
        await server.stop()


@pytest.mark.system
def test_a_program_without_opentelemetry_does_not_import_it():
    program = """
import asyncio, sys
from holon_actors import Engine
from holon_actors.trace_context import current_trace
from holon_actors.viz import TraceRecorder
from tests.integrations.http.kit import in_process

async def main():
    async with Engine() as engine, TraceRecorder(engine.system):
        async with in_process([abs], engine=engine, store=":memory:") as http:
            assert (await http.post("/abs", json=-1)).json() == 1

asyncio.run(main())
assert "opentelemetry" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)
