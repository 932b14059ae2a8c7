"""One trace runs through a job, its steps and children, and through entities."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass

import pytest

from holon_actors import Engine, flow, flows
from holon_actors.durable import DurableEngine, Entity, JobUpdate, Schedule
from holon_actors.jobs import JobCancelled
from holon_actors.persistence.rows import Head, keys
from holon_actors.storage.store import Write
from holon_actors.trace_context import TraceContext, current_trace
from holon_actors.viz import TraceRecorder
from tests.durable.kit import durable, simulated

TRACE, CALLER = "a" * 32, "b" * 16


class Spans(list):
    """The spans of all engines of a world."""

    export = list.append

    def close(self):
        """Do nothing."""

    async def engine(self, world, *registered, sample=1.0, **options):
        """Start an engine on a new node, with a recorder, and return the name of the node."""
        name, started = f"node-{len(world.engines)}", asyncio.Event()

        async def start(system):
            TraceRecorder(system, sample=sample, exporter=self).start()
            engine = DurableEngine(world.sim.store(), registered, system=system, **options)
            world.engines[name] = engine
            await engine.start()
            started.set()

        world.sim.node(name, start=start)
        await started.wait()
        return name

    def paths(self):
        """Return each span as the names from its root. Fails if a parent is missing."""
        by_id = {span.span_id: span for span in self}
        assert len(by_id) == len(self)

        def path(span):
            if span.parent_id in ("", CALLER):
                return span.name
            assert by_id[span.parent_id].trace_id == span.trace_id
            return f"{path(by_id[span.parent_id])}/{span.name}"

        return sorted(map(path, self))

    def statuses(self):
        return [span.attributes["status"] for span in self if span.kind == "job"]

    @property
    def traces(self):
        return {span.trace_id for span in self}


@contextmanager
def in_trace(*, sampled=True):
    token = current_trace.set(TraceContext(TRACE, CALLER, sampled, baggage="tenant=7"))
    try:
        yield
    finally:
        current_trace.reset(token)


def waiting_job(world):
    first, second = world.step("first"), world.step("second")

    @durable
    async def job() -> None:
        await first()
        await flows.wait_for_event("go", int)
        await flows.child(second)()

    return job


@pytest.mark.parametrize("has_caller", [True, False])
@simulated
async def test_a_job_that_ends_on_another_engine_has_one_trace_and_no_span_twice(world, has_caller):
    spans, job = Spans(), waiting_job(world)
    node = await spans.engine(world, job)
    with in_trace() if has_caller else nullcontext():
        submitted = await world.client.submit(job, id="order-1")
    await asyncio.sleep(5)
    world.sim.crash(node)
    await spans.engine(world, job)
    await world.client.send_event("order-1", "go", 1)
    await submitted
    assert spans.paths() == ["job", "job/first", "job/second", "job/second/second"]
    (trace,) = spans.traces
    own = spans[-1]
    assert (trace == TRACE, own.parent_id == CALLER) == (has_caller, has_caller)
    assert own.attributes == {"flow": "job", "job_id": "order-1", "status": "done"}
    assert own.duration > 5


@pytest.mark.parametrize("has_caller", [True, False])
@simulated
async def test_the_next_engine_keeps_the_decision_not_to_record(world, has_caller):
    spans, job = Spans(), waiting_job(world)
    node = await spans.engine(world, job, sample=1.0 if has_caller else 0.0)
    with in_trace(sampled=False) if has_caller else nullcontext():
        submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await world.stop(node)
    await spans.engine(world, job)
    await world.client.send_event(submitted.id, "go", 1)
    await submitted
    assert spans == []


@simulated
async def test_a_job_keeps_its_span_if_an_older_engine_drops_it_from_the_row(world):
    spans, job = Spans(), waiting_job(world)
    node = await spans.engine(world, job)
    with in_trace():
        submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await world.stop(node)
    connection = world.client._jobs.connection
    (row,) = await connection.get([keys.head(submitted.id)])
    head = Head.of(row.value)
    head.span = None
    assert await connection.write(Write(row.key, row.stamp, 1, head.packed()))
    await spans.engine(world, job)
    await world.client.send_event(submitted.id, "go", 1)
    await submitted
    assert spans.paths() == ["job", "job/first", "job/second", "job/second/second"]


@simulated
async def test_a_job_that_is_resumed_gets_a_further_span_in_its_trace(world):
    spans, charge = Spans(), world.step("charge", failures=1)

    @durable
    async def job() -> None:
        await charge()

    await spans.engine(world, job)
    with pytest.raises(ValueError, match="charge failed"):
        await world.client.execute(job, id="j")
    await world.client.resume("j")
    await world.client.job("j")
    assert spans.statuses() == ["failed", "done"]
    assert "charge failed" in spans[1].error
    assert spans.paths() == ["job", "job/charge", "job/job", "job/job/charge"]


@simulated
async def test_a_job_that_pauses_and_is_then_terminated_has_a_span_for_each(world):
    spans = Spans()

    @durable
    async def job() -> None:
        await asyncio.to_thread(print)

    await spans.engine(world, job)
    with in_trace():
        submitted = await world.client.submit(job)
    await world.until(submitted, "paused")
    await world.client.terminate(submitted.id)
    await asyncio.sleep(2)
    assert (spans.statuses(), spans.paths()) == (["paused", "cancelled"], ["job", "job"])
    assert spans[0].error.startswith("not-a-step")


@pytest.mark.parametrize("verb", ["cancel", "terminate"])
@pytest.mark.parametrize(("delay_s", "after_s"), [(60, 1), (0, 1), (0, 100)])
@simulated
async def test_a_job_that_a_client_stops_has_one_span(world, verb, delay_s, after_s):
    spans, job = Spans(), waiting_job(world)
    await spans.engine(world, job)
    await spans.engine(world, job)
    with in_trace():
        submitted = await world.client.submit(job, delay=delay_s)
    await asyncio.sleep(after_s)
    await getattr(world.client, verb)(submitted.id)
    with pytest.raises(JobCancelled):
        await submitted
    await asyncio.sleep(5)
    assert spans.statuses() == ["cancelled"]
    assert spans.paths() == (["job"] if delay_s else ["job", "job/first"])


@simulated
async def test_each_job_of_a_schedule_has_a_trace_of_its_own(world):
    spans = Spans()
    await spans.engine(world, schedules=[Schedule(world.step("report"), every="10s")])
    await world.until_ran("report", 2)
    await asyncio.sleep(1)
    assert spans.paths() == ["report", "report", "report/report", "report/report"]
    assert len(spans.traces) == 2


@dataclass
class Seen:
    baggage: tuple[str, ...] = ()


@flow
async def ship() -> None: ...


class Cart(Entity[Seen]):
    async def receive(self, message, sender):
        self.state.baggage += (current_trace.get().baggage,)
        if message == "buy":
            await self.ask(Stock.ref("tea"), 1)
            self.send(Stock.ref("tea"), 2.0)
            self.submit(ship, notify=True)
        elif message == "later":
            self.remind("expire", b"", every="10s")
        elif isinstance(message, JobUpdate):
            self.emit(self.state.baggage)


class Stock(Entity[Seen]):
    def receive(self, message, sender):
        if message == "wrong":
            raise ValueError("no such thing")


@pytest.mark.slow
@pytest.mark.parametrize("sampled", [True, False])
@simulated
async def test_a_trace_follows_asks_sends_jobs_and_updates_of_entities(world, sampled):
    @durable
    async def job() -> None:
        await Cart.ref("ada").ask("buy")
        await Stock.ref("tea").send(True)

    spans = Spans()
    await spans.engine(world, job)
    await spans.engine(world, ship, entities=[Cart])
    await spans.engine(world, entities=[Stock])
    with in_trace(sampled=sampled):
        await world.client.execute(job)
    await asyncio.sleep(5)
    turn = "job/Cart.ask/Cart str"
    below = ["", "/Stock float", "/Stock int", "/ship", "/ship/Cart JobUpdate", "/ship/ship"]
    others = ["job", "job/Cart.ask", "job/Stock.send", "job/Stock.send/Stock bool"]
    assert spans.paths() == sorted(others + [turn + each for each in below]) * sampled
    assert spans.traces <= {TRACE}
    ((_, baggage),) = [each async for each in world.client.ref(Cart, "ada").history()]
    assert [*baggage] == ["tenant=7", "tenant=7"]


@simulated
async def test_each_firing_of_a_reminder_starts_a_trace_with_a_link(world):
    spans = Spans()
    node = await spans.engine(world, entities=[Cart])
    with in_trace():
        await world.client.ref(Cart, "ada").ask("later")
    await world.stop(node)
    await spans.engine(world, entities=[Cart])
    await asyncio.sleep(25)
    turn, *fired = spans
    assert [(each.name, each.links) for each in fired] == 2 * [
        ("Cart bytes", ((TRACE, turn.span_id),))
    ]
    assert len(spans.traces) == 3


@simulated
async def test_a_turn_that_fails_has_its_error_and_the_next_one_another_trace(world):
    spans = Spans()
    await spans.engine(world, entities=[Stock])
    with in_trace(), pytest.raises(ValueError, match="no such thing"):
        await world.client.ref(Stock, "tea").ask("wrong")
    await world.client.ref(Stock, "tea").ask(1)
    failed, later = spans
    assert failed.error == "ValueError: no such thing"
    assert failed.attributes == {"entity": "Stock", "key": "tea", "delivery": "ask"}
    assert (failed.trace_id == TRACE, later.trace_id == TRACE) == (True, False)


async def test_the_nodes_of_a_cancelled_flow_are_parents_of_what_they_have_started():
    started = asyncio.get_running_loop().create_future()

    @flow
    async def quick(value) -> None: ...

    @flow
    async def stuck(value) -> None:
        started.set_result(current_trace.get().span_id)
        await asyncio.Event().wait()

    spans = Spans()
    async with Engine() as engine:
        with TraceRecorder(engine.system, exporter=spans):
            execution = engine.submit(flow(quick | stuck, name="both"), 1)
            span_id = await started
            execution.cancel()
            await asyncio.wait([execution])
    assert spans.paths() == ["both", "both/quick", "both/stuck"]
    assert [(s.name, bool(s.error)) for s in spans if s.span_id == span_id] == [("stuck", True)]


@pytest.mark.slow
async def test_a_flow_that_is_not_sampled_passes_a_valid_header_on():
    @flow
    async def header() -> str:
        return current_trace.get().traceparent

    async with Engine() as engine:
        with TraceRecorder(engine.system, sample=0.0):
            assert not TraceContext.parse(await engine.submit(header)).sampled
