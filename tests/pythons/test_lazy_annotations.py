"""Programs for Python 3.14 or newer, whose annotations name classes that are defined later, or
imported only for type checkers.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, NotRequired, TypedDict

import pytest
from holon_transports.errors import CodecError
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test
from pydantic import BaseModel

from holon_actors import Actor, Engine, Request, flow, flows, message, needs, resource
from holon_actors.compat import thespian
from holon_actors.durable import DurableEngine, Entity
from holon_actors.flows import FlowInputError
from holon_actors.testing import Simulation, simulated, strategies
from holon_actors.testing.stateful import SimulationMachine, invariant, rule

if TYPE_CHECKING:
    from decimal import Context, Decimal


@resource
async def rate() -> AsyncIterator[Decimal]:
    yield 2


@flow
def total(order: Order, context: Context | None = None, times: Decimal = needs(rate)) -> Line:
    return Line(times * sum(line.cents for line in order.lines))


@flow
def refund(lines: list[Line]) -> Decimal:
    raise Declined(lines[0], None)


@flow(durable=True)
async def checkout(order: Order) -> Receipt:
    first = await flows.step(total, order)
    await flows.wait_for_event("paid")
    return Receipt(line=first, row={"line": await flows.child(total)(order)})


class Declined(Exception):
    line: Line

    def __init__(self, line: Line, limit: Decimal | None) -> None:
        super().__init__(line, limit)
        self.line = line


@dataclass
class Order:
    lines: list[Line]
    discount: Decimal | None = None


class Receipt(BaseModel):
    line: Line
    row: Row


class Row(TypedDict):
    line: Line
    note: NotRequired[str]


class Quote(TypedDict):
    line: Line
    price: NotRequired[Decimal]


class Place(NamedTuple):
    line: Line
    price: Decimal | None = None


@message
class Add(Request[Place]):
    quote: Quote
    place: Place
    rate: Decimal | None = None


@message
class Remove:
    line: Line
    rate: Decimal | None = None


class Till(Actor):
    def receive(self, message: Add, sender: Context) -> Place:
        return Place(Line(message.quote["line"].cents + message.place.line.cents))


@dataclass
class Basket:
    lines: list[Line] = field(default_factory=list)
    discount: Decimal | None = None


class Cart(Entity[Basket]):
    def started(self, times: Decimal = needs(rate)) -> None:
        self.times = times

    def receive(self, message: Line, sender: Context) -> list[Line]:
        self.state.lines += [message] * self.times
        return self.state.lines


@dataclass(frozen=True)
class Line:
    cents: int


async def test_an_input_is_validated_by_the_hints_that_can_be_resolved():
    async with Engine() as engine:
        assert await engine.execute(total, {"order": {"lines": [{"cents": "3"}]}}) == Line(6)
        with pytest.raises(FlowInputError, match="cents"):
            await engine.execute(total, {"order": {"lines": [{"cents": "three"}]}})


def test_a_flow_is_described_with_the_names_that_cannot_be_resolved():
    assert refund.graph().root.signature == "(lines: list[Line]) -> Decimal"
    assert total.graph().root.signature == "(order: Order, context: Context | None = None) -> Line"
    assert "cents" in str(total.input_schema())


def test_a_function_with_such_hints_decides_about_retries():
    attempts = []

    def is_transient(error: Decimal) -> bool:
        attempts.append(error)
        return len(attempts) < 2

    with pytest.raises(Declined):
        flows.retry(refund, 5, retry_on=is_transient)([Line(1)])
    assert len(attempts) == 2


@simulated(seeds=1)
async def test_jobs_and_entities_continue_in_another_engine(sim):
    store = sim.store()
    async with DurableEngine(store, [checkout, refund], entities=[Cart]) as engine:
        job = await engine.submit(checkout, Order([Line(3)]))
        await engine.ref(Cart, "ada").ask(Line(1))
        with pytest.raises(Declined) as raised:
            await engine.execute(refund, [Line(4)])
        assert raised.value.line == Line(4)
    async with DurableEngine(store, [checkout], entities=[Cart]) as engine:
        await engine.send_event(job.id, "paid")
        assert await engine.job(job.id) == Receipt(line=Line(6), row={"line": Line(6)})
        assert await engine.ref(Cart, "ada").ask(Line(2)) == [Line(1), Line(1), Line(2), Line(2)]


@simulated(seeds=1)
async def test_a_message_is_sent_to_another_node_and_checked(sim: Context):
    till = sim.node("b").ref(sim.node("a").spawn(Till).address)
    reply = await till.ask(Add({"line": Line(1)}, Place(Line(2))), timeout=30)
    assert reply == Place(Line(3))
    with pytest.raises(CodecError, match="line"):
        await till.ask(Add({"line": "tea"}, Place(Line(2))), timeout=30)


@given(strategies.messages(Remove))
@settings(max_examples=5)
def test_a_drawn_message_has_the_default_where_a_hint_cannot_be_resolved(drawn):
    assert type(drawn.line.cents) is int
    assert drawn.rate is None


def test_a_state_machine_runs_rules_with_such_hints():
    ran = []

    class Shopping(SimulationMachine):
        @rule(cents=st.integers())
        async def buy(self, cents: Decimal) -> Context:
            ran.append(self.sim)

        @invariant()
        def holds(self) -> Context:
            pass

    run_state_machine_as_test(Shopping, settings=settings(max_examples=2, stateful_step_count=9))
    assert {*map(type, ran)} == {Simulation}


def test_a_thespian_actor_gets_the_capabilities_that_its_constructor_names():
    class Greeter(thespian.Actor):
        def __init__(self, capabilities: Context) -> None:
            self.greeting = capabilities["greeting"]

        def receiveMessage(self, message: Decimal, sender: Context) -> None:
            self.send(sender, self.greeting)

    system = thespian.ActorSystem("simpleSystemBase", {"greeting": "hello"}, logDefs=False)
    try:
        assert system.ask(system.createActor(Greeter), "hi", 30) == "hello"
    finally:
        system.shutdown()
