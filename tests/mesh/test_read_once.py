"""An input that can be read only once reaches a node of the router's own system as it is."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import pytest
from pydantic import TypeAdapter

from holon_actors import ActorSystem, FlowInputError
from holon_actors.actors.remote.error_codec import describe
from holon_actors.mesh import Router, ServiceOverloaded, StaticDiscovery
from holon_actors.mesh.messages import Answered, CallFlow, Offer
from holon_actors.serving import Code, OutcomeUnknown
from holon_actors.testing import Simulation
from tests.mesh.scripted import LOST, OVERLOADED, Script, ScriptedNode

ITEMS = [1, 2, 3]
INVALID = Answered(Code.INVALID_INPUT.value, None, describe(FlowInputError("work", None, "old")))


def generator() -> Iterable[int]:
    yield from ITEMS


def validated() -> Iterable[int]:
    """Return the one kind of iterator that can be sent: it becomes a list of its other items."""
    return TypeAdapter(Iterable[int]).validate_python(ITEMS)


def read(call: CallFlow) -> Answered:
    return Answered(Code.OK.value, list(call.input))


def reading_one(answer: Answered) -> Script:
    def script(call: CallFlow) -> Answered:
        next(iter(call.input))
        return answer

    return script


def run(first: Script, ask: Callable[[Router], Awaitable[Any]]) -> Any:
    """Return the result of a call whose first attempt goes to the node of the router's system, and
    follows a script. Later attempts read all items, there or on a node with another version.
    """
    scripts: list[Script] = []

    def own(call: CallFlow) -> Any:
        return (scripts.pop() if scripts else read)(call)

    async def start(system: ActorSystem) -> None:
        script = own if system.name == "own" else read
        offers = (Offer("work", version=system.name, idempotent=True),)
        system.spawn(ScriptedNode, system.name, script, calls, offers, name="mesh")

    async def main(sim: Simulation) -> Any:
        system = sim.node("own", start=start)
        sim.node("other", start=start)
        discovery = StaticDiscovery(["sim://own", "sim://other"])
        async with Router(discovery=discovery, system=system, strategy="round-robin") as router:
            while not calls or calls[-1].input is ITEMS:  # until the own node is chosen
                await router.call("work", ITEMS)
            scripts.append(first)
            results.append(await ask(router))

    calls: list[CallFlow] = []
    results: list[Any] = []
    Simulation(1).run(main)
    assert not scripts
    return results[0]


@pytest.mark.parametrize("answer", [LOST, OVERLOADED, INVALID], ids=lambda answer: answer.code)
def test_a_list_goes_to_another_node(answer: Answered) -> None:
    assert run(reading_one(answer), lambda router: router.call("work", ITEMS)) == ITEMS


@pytest.mark.parametrize("make", [generator, validated])
@pytest.mark.parametrize(
    ("answer", "error"),
    [(LOST, OutcomeUnknown), (OVERLOADED, ServiceOverloaded), (INVALID, FlowInputError)],
    ids=["lost", "overloaded", "another version"],
)
def test_the_rest_of_an_iterator_goes_to_no_other_attempt(
    make: Callable[[], Iterable[int]], answer: Answered, error: type[Exception]
) -> None:
    async def ask(router: Router) -> None:
        with pytest.raises(error):
            await router.call("work", make())

    run(reading_one(answer), ask)


def test_a_lost_call_is_not_retried_with_a_generator_that_its_thread_may_still_read() -> None:
    async def ask(router: Router) -> None:
        with pytest.raises(OutcomeUnknown):
            await router.call("work", generator())

    run(lambda _: LOST, ask)


@pytest.mark.parametrize("make", [generator, validated])
@pytest.mark.parametrize("read_early", [0, 1])
def test_a_hedge_does_not_take_items_from_a_slow_attempt(
    make: Callable[[], Iterable[int]], read_early: int
) -> None:
    async def slow(call: CallFlow) -> Answered:
        items = [next(call.input) for _ in range(read_early)]
        await asyncio.sleep(5)
        return Answered(Code.OK.value, [*items, *call.input])

    assert run(slow, lambda router: router.hedge("work", make())) == ITEMS


def test_a_list_is_hedged() -> None:
    assert run(lambda _: None, lambda router: router.hedge("work", ITEMS)) == ITEMS
