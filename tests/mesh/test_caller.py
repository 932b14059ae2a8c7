"""Deadlines and answers, against nodes that answer as they are told."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.actors.remote.error_codec import describe
from holon_actors.mesh import CallTimeout, Router, ServiceOverloaded
from holon_actors.mesh.messages import Answered, CallFlow
from holon_actors.runtime.nesting import inherited_deadline
from holon_actors.serving import Code, KeyInUse
from holon_actors.testing import Simulation
from tests.mesh.scripted import done, run


def keep_silent(_: CallFlow) -> None:
    return None


def test_a_call_without_an_answer_ends_with_its_deadline_and_names_the_node() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        began = router.system.clock()
        with pytest.raises(CallTimeout, match=r"service 'work': .*; tried sim://a$"):
            await router.call("work", timeout=3.0)
        assert 3.0 <= router.system.clock() - began < 3.1

    assert len(run({"a": keep_silent}, scenario)) == 1


@pytest.mark.parametrize(("own_s", "sent_s"), [(None, 5.0), (2.0, 2.0), (60.0, 5.0)])
def test_the_time_left_travels_and_is_never_more_than_that_of_the_caller(
    own_s: float | None, sent_s: float
) -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        inherited_deadline.set(router.system.clock() + 5.0)
        await router.call("work", timeout=own_s)

    (call,) = run({"a": done}, scenario)
    assert call.timeout_s == pytest.approx(sent_s, abs=0.01)


def test_a_call_whose_key_is_under_way_waits_for_the_answer() -> None:
    error = describe(KeyInUse("k"))
    under_way = Answered(Code.KEY_IN_USE.value, None, error, 0.5)
    ends_at = 3.0

    async def scenario(sim: Simulation, router: Router) -> None:
        clock = router.system.clock
        began = clock()
        nonlocal ends_at
        ends_at = began + 3.0
        await router.call("work", idempotency_key="k")
        assert 3.0 <= clock() - began < 4.0
        ends_at = began + 60.0
        with pytest.raises(KeyInUse):
            await router.call("work", idempotency_key="k", timeout=2.0)
        assert clock() - began < 6.0

    def answer(call: CallFlow) -> Answered:
        now = asyncio.get_running_loop().time()
        return done(call) if now >= ends_at else under_way

    run({"a": answer}, scenario)


def test_a_call_that_is_cancelled_burdens_its_node_no_more() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        calling = asyncio.get_running_loop().create_task(router.call("work"))
        await asyncio.sleep(1.0)
        assert router.describe()[0]["in_flight"] == 1
        calling.cancel()
        await asyncio.wait([calling])
        assert calling.cancelled()
        assert router.describe()[0]["in_flight"] == 0

    run({"a": keep_silent}, scenario)


def test_who_is_refused_without_a_word_about_when_waits_a_second() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(ServiceOverloaded) as raised:
            await router.call("work")
        assert raised.value.retry_after == 1.0

    run({"a": lambda _: Answered(Code.OVERLOADED.value, None, None, None)}, scenario)


def test_an_answer_of_a_later_version_is_an_error_and_no_hang() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(Exception, match="cannot be decoded"):
            await router.call("work")

    run({"a": lambda _: Answered("of-tomorrow")}, scenario)
