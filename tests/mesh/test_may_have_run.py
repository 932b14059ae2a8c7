"""An error says that a call had no effect only if that is so."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import CodecError, flow, message
from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.mesh import (
    MeshError,
    NoHealthyEndpoint,
    Router,
    ServiceNotFound,
    ServiceOverloaded,
    StaticDiscovery,
)
from holon_actors.mesh.messages import Answered
from holon_actors.testing import Simulation
from tests.mesh.scripted import LOST, OVERLOADED, Script, lose, run
from tests.mesh.two_hops import serve

DRAINING = Answered("draining", None, None, 1.0)


def _in_turn(*answers: Answered) -> Script:
    """Return a script for several nodes, whose last answer is repeated."""
    left = list(answers)
    return lambda _: left.pop(0) if len(left) > 1 else left[0]


async def _call(router: Router) -> Any:
    return await router.call("work")


async def _stream(router: Router) -> Any:
    return await anext(router.stream("work"))


@pytest.mark.parametrize("use", [_call, _stream])
@pytest.mark.parametrize(
    ("answers", "kind", "may_have_run"),
    [
        ([DRAINING], NoHealthyEndpoint, False),
        ([OVERLOADED], ServiceOverloaded, False),
        ([LOST], NoHealthyEndpoint, True),
        ([LOST, DRAINING], NoHealthyEndpoint, True),
        ([LOST, OVERLOADED], ServiceOverloaded, True),
    ],
)
def test_an_error_tells_of_every_attempt_that_may_have_run(
    use: Any, answers: list[Answered], kind: type[MeshError], may_have_run: bool
) -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(kind) as caught:
            await use(router)
        for error in (caught.value, rebuild(describe(caught.value))):
            assert isinstance(error, kind)
            assert error.may_have_run == may_have_run
            assert ("may have run" in str(error)) == may_have_run

    run(dict.fromkeys("ab", _in_turn(*answers)), scenario)


def test_a_service_that_is_gone_after_a_lost_attempt_may_have_run() -> None:
    async def scenario(sim: Simulation, router: Router) -> None:
        call = asyncio.create_task(router.call("work"))
        await asyncio.sleep(0.01)
        for node in list(router._table.nodes.values()):
            router._table.drop(node, router.system.clock())
        with pytest.raises(ServiceNotFound, match="may have run"):
            await call

    run({"a": lose}, scenario)


def test_a_flow_that_passes_on_the_error_of_its_own_call_has_run() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(ServiceOverloaded, match="may have run") as caught:
            await router.call("work")
        assert (caught.value.service, caught.value.may_have_run) == ("below", True)

    below = describe(ServiceOverloaded("below", "overloaded"))
    run({"a": lambda _: Answered("failed", None, below)}, scenario)


def test_a_hedge_that_was_rejected_does_not_hide_the_attempt_that_ran() -> None:
    async def late(answer: Answered, delay_s: float) -> Answered:
        await asyncio.sleep(delay_s)
        return answer

    failed = Answered("failed", None, describe(KeyError("of the flow")))
    answers = [(failed, 1.0), (OVERLOADED, 2.0)]

    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(KeyError):
            await router.hedge("work")

    assert len(run(dict.fromkeys("ab", lambda _: late(*answers.pop(0))), scenario)) == 2


@message
class Box:
    content: Any


def test_a_bad_value_within_a_message_is_blamed_on_the_input_or_the_result_that_has_it() -> None:
    @flow
    async def wrap(value: Any) -> Box:
        return Box(object())

    async def scenario(sim: Simulation) -> None:
        await serve(sim, "node", {"wrap": wrap})
        async with Router(
            discovery=StaticDiscovery(["sim://node"]), system=sim.node("c")
        ) as router:
            with pytest.raises(CodecError, match="the input cannot"):
                await router.call("wrap", Box(object()))
            with pytest.raises(CodecError, match="the result cannot"):
                await router.call("wrap", 1)

    Simulation(1).run(scenario)
