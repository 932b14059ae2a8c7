"""Traces across flows, actors and hosts."""

from __future__ import annotations

import asyncio
import json
import random
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorSystem, Bounded, ConfigError, Engine, flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Message
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.serving import Call, Catalog, FlowServer
from holon_actors.telemetry.tracer import SpanRecord
from holon_actors.trace_context import current_trace
from holon_actors.viz import TraceRecorder
from tests.support.collector import collecting
from tests.support.waiting import until


def above(spans: tuple[SpanRecord, ...], name: str) -> list[str]:
    """The names from a span up to the beginning of its trace."""
    by_id = {span.span_id: span for span in spans}
    (span,) = (span for span in spans if span.name == name)
    names = []
    while span.parent_id:
        span = by_id[span.parent_id]
        names.append(span.name)
    return names


class Shop(Actor):
    """Passes each order on to the stock."""

    def __init__(self, stock: ActorRef[Any]) -> None:
        self._stock = stock

    async def receive(self, message: Any, sender: Any) -> Any:
        return await self.ask(self._stock, message)


class Stock(Actor):
    """Has no -1."""

    def receive(self, message: int, sender: Any) -> int:
        if message < 0:
            raise ValueError("less than nothing")
        return message


class Teller(Actor):
    """Tells the stock."""

    def __init__(self, stock: ActorRef[Any]) -> None:
        self._stock = stock

    def receive(self, message: str, sender: Any) -> None:
        self.tell(self._stock, 2)


@flow
def double(x: int) -> int:
    return 2 * x


@flow
def increase(x: int) -> int:
    return x + 1


async def test_each_message_is_below_the_one_that_caused_it() -> None:
    async with ActorSystem("shop") as system:
        with TraceRecorder(system) as recorder:
            shop = system.spawn(Shop, system.spawn(Stock))
            assert await shop.ask(1) == 1
        assert above(recorder.spans, "Stock int") == ["Shop int"]
        (stock, shop_span) = recorder.spans
        assert shop_span.start <= stock.start <= stock.end <= shop_span.end


async def test_messages_take_their_trace_to_other_nodes() -> None:
    here, there = "inproc://traces-here", "inproc://traces-there"
    async with ActorSystem("here", bind=here) as one, ActorSystem("there", bind=there) as other:
        stock = one.ref(str(other.spawn(Stock, name="stock").address))
        await stock.ask(0)
        with TraceRecorder(one, other) as recorder:
            shop = one.spawn(Shop, stock)
            assert await shop.ask(1) == 1
            teller = one.spawn(Teller, stock)
            for _ in range(3):
                teller.tell("go")
            await teller.ask("go")
            await stock.ask(5)
        spans = {span.span_id: span for span in recorder.spans}
        tree = [
            (span.system, span.name, spans[span.parent_id].name)
            for span in recorder.spans
            if span.parent_id
        ]
        assert tree == [("there", "Stock int", "Shop int")] + 4 * [
            ("there", "Stock int", "Teller str")
        ]


@pytest.mark.system
@pytest.mark.parametrize("dispatcher", ["thread", "process"])
async def test_actors_on_threads_and_in_processes_take_part(dispatcher: Any) -> None:
    async with ActorSystem("shop") as system:
        stock = system.spawn(Stock, dispatcher=dispatcher)
        await stock.ask(0)
        with TraceRecorder(system) as recorder:
            shop = system.spawn(Shop, stock)
            teller = system.spawn(Teller, stock, dispatcher=dispatcher)
            assert await shop.ask(1) == 1
            await teller.ask("go")
            assert await stock.ask(3) == 3
            with pytest.raises(ValueError, match="less than nothing"):
                await shop.ask(-1)
        assert await stock.ask(4) == 4
    spans = {span.span_id: span for span in recorder.spans}
    found = [
        (span.name, spans[span.parent_id].name if span.parent_id else "", span.error)
        for span in recorder.spans
        if span.name == "Stock int"
    ]
    assert found == [
        ("Stock int", "Shop int", ""),
        ("Stock int", "Teller str", ""),
        ("Stock int", "", ""),
        ("Stock int", "Shop int", "ValueError: less than nothing"),
    ]


@pytest.mark.system
async def test_what_a_process_actor_asks_is_below_its_message() -> None:
    async with ActorSystem("shop") as system:
        with TraceRecorder(system) as recorder:
            shop = system.spawn(Shop, system.spawn(Stock), dispatcher="process")
            assert await shop.ask(1) == 1
            await until(lambda: len(recorder.spans) == 2)
        assert above(recorder.spans, "Stock int") == ["Shop int"]


class Sender(Teller):
    """Sends the stock more than its mailbox takes, when its timer says so."""

    def started(self) -> None:
        self.schedule(0.0, "go")

    async def receive(self, message: str, sender: Any) -> None:
        for number in range(3):
            await self._stock.send(number)


async def test_a_timer_begins_a_trace_and_messages_that_wait_for_room_stay_in_it() -> None:
    async with ActorSystem("shop") as system:
        with TraceRecorder(system) as recorder:
            system.spawn(Sender, system.spawn(Stock, mailbox=Bounded(1)))
            await until(lambda: len(recorder.spans) == 4)
    (first,) = (span for span in recorder.spans if not span.parent_id)
    assert first.name == "Sender str"
    assert [span.parent_id for span in recorder.spans].count(first.span_id) == 3


async def test_a_failed_handler_has_its_error_and_no_message_is_lost() -> None:
    async with ActorSystem("shop") as system:
        stock = system.spawn(Stock)
        with TraceRecorder(system) as recorder:
            for number in (3, -1, 5):
                stock.tell(number)
            assert await stock.ask(7) == 7
        errors = [span.error for span in recorder.spans]
        assert errors == ["", "ValueError: less than nothing", "", ""]
        assert await stock.ask(8) == 8
        assert len(recorder.spans) == 4


async def test_a_small_sample_records_few_traces_but_all_of_each() -> None:
    async with ActorSystem("shop") as system:
        with TraceRecorder(system, sample=0.02) as recorder:
            shop = system.spawn(Shop, system.spawn(Stock))
            for number in range(2_000):
                shop.tell(number)
            await shop.ask(0)
        names = [span.name for span in recorder.spans]
        assert 5 <= names.count("Shop int") <= 100
        assert names.count("Stock int") >= names.count("Shop int")


async def test_nodes_of_a_flow_are_below_each_other() -> None:
    async with Engine() as engine:
        with TraceRecorder(engine.system) as recorder:
            assert await engine.execute(double | increase, 3) == 7
            await asyncio.sleep(0)
        assert above(recorder.spans, "double") == above(recorder.spans, "increase")
        assert len({span.trace_id for span in recorder.spans}) == 1


@flow(isolation="process")
def traceparent(_: int) -> str:
    trace = current_trace.get()
    return "" if trace is None else trace.traceparent


@pytest.mark.system
async def test_what_a_worker_process_sends_along_is_the_span_of_its_node() -> None:
    async with Engine() as engine:
        with TraceRecorder(engine.system) as recorder:
            sent = await engine.execute(traceparent, 1)
            await asyncio.sleep(0)
        (span,) = recorder.spans
        assert sent == f"00-{span.trace_id}-{span.span_id}-01"
        assert await engine.execute(traceparent, 1) == ""  # the same process, and no trace


@pytest.mark.system
async def test_a_trace_goes_on_over_http_grpc_and_the_mesh() -> None:
    async with (
        HttpServer(flows=[double]) as web,
        GrpcServer(flows={"increase": increase}) as rpc,
        MeshNode(name="calculator", port=0, flows={"more": increase}) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
        HttpClient(web.address) as web_client,
        GrpcClient(rpc.address) as rpc_client,
        Engine() as engine,
    ):

        @flow
        async def everywhere(x: int) -> int:
            there = await web_client.call("/double", x)
            more = await rpc_client.call("increase", there)
            result: int = await router.call("more", more)
            return result

        systems = [system for each in (web, rpc, node) for system in each.systems]
        with TraceRecorder(engine.system, *systems) as recorder:
            assert await engine.execute(everywhere, 4) == 10
            await asyncio.sleep(0)
        spans = recorder.spans
        assert len({span.trace_id for span in spans}) == 1
        calls = {span.span_id: span.name for span in spans if span.kind == "call"}
        served = [(span.name, calls[span.parent_id]) for span in spans if span.kind == "served"]
        assert served == [
            ("double", "POST /double"),
            ("increase", "rpc increase"),
            ("increase", "call more"),
        ]


@pytest.mark.system
async def test_a_collector_gets_all_spans() -> None:
    with collecting() as collector:
        async with ActorSystem("shop") as system:
            recorder = TraceRecorder(system, otlp=collector.url)
            recorder.start()
            shop = system.spawn(Shop, system.spawn(Stock))
            await shop.ask(1)
            await asyncio.to_thread(recorder.stop)
    found = {span.name: span for span in collector.spans["shop"]}
    assert sorted(found) == ["Shop int", "Stock int"]
    assert found["Stock int"].parent_span_id == found["Shop int"].span_id
    assert found["Stock int"].trace_id == found["Shop int"].trace_id


@pytest.mark.system
async def test_tasks_of_a_job_belong_to_the_trace_of_who_gave_it() -> None:
    async with (
        Worker(bind="tcp://127.0.0.1:0", flows={"double": double}) as worker,
        Coordinator(workers=[str(worker.endpoint)]) as coordinator,
        Engine() as engine,
    ):

        @flow
        async def job(count: int) -> int:
            return sum([value async for value in coordinator.map(double, range(count))])

        with TraceRecorder(engine.system, *worker.systems) as recorder:
            assert await engine.execute(job, 3) == 6
            await asyncio.sleep(0)
        assert len({span.trace_id for span in recorder.spans}) == 1
        assert [span.kind for span in recorder.spans if span.name == "double"].count("node") == 3


async def test_a_record_of_kafka_brings_its_trace() -> None:
    settings = ConsumerSettings.of(
        double,
        owner="KafkaRunner",
        format="json",
        concurrency=1,
        max_attempts=1,
        timeout=30.0,
        priority="normal",
        output=None,
        letters=None,
        halts=False,
    )
    headers = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
    record = Message("orders", "offset 17", b"1", None, headers=headers)
    async with Engine() as engine:
        loop = asyncio.get_running_loop()
        server = FlowServer(Catalog([double]), engine, clock=loop.time, rng=random.Random(1))
        with TraceRecorder(engine.system, sample=0.0) as recorder:
            await server.answer(settings.call_of(record))
            await server.answer(Call(flow="double", input=2))
            await asyncio.sleep(0)
    node, served = sorted(recorder.spans, key=lambda span: span.kind)
    assert (served.kind, served.trace_id, served.parent_id) == ("served", "1" * 32, "2" * 16)
    assert (node.kind, node.parent_id) == ("node", served.span_id)


async def test_a_file_for_perfetto_has_no_overlap_in_a_row(tmp_path: Path) -> None:
    async with ActorSystem("shop") as system:
        stock = system.spawn(Stock)
        with TraceRecorder(system, file=tmp_path / "trace.json"):
            shops = [system.spawn(Shop, stock) for _ in range(5)]
            await asyncio.gather(*(shop.ask(1) for shop in shops))
    events = json.loads((tmp_path / "trace.json").read_text())["traceEvents"]
    assert events[0]["args"] == {"name": "shop"}
    spans = [event for event in events if event["ph"] == "X"]
    assert len(spans) == 10
    for one in spans:
        for other in spans:
            if one["tid"] == other["tid"] and one["ts"] < other["ts"] < one["ts"] + one["dur"]:
                assert other["ts"] + other["dur"] <= one["ts"] + one["dur"]


async def test_a_system_has_one_recorder_and_options_are_checked() -> None:
    async with ActorSystem("shop") as system:
        with TraceRecorder(system), pytest.raises(ConfigError, match="already"):
            TraceRecorder(system).start()
        with pytest.raises(ConfigError, match="from 0 to 1"):
            TraceRecorder(system, sample=2)
        with pytest.raises(ConfigError, match="actor system"):
            TraceRecorder()
