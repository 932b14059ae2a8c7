"""When a call is made again, and when not: against nodes that answer as they are told."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable
from itertools import count

import pytest

from holon_actors import Engine, ErrorRecovery, RetryBudget, flow
from holon_actors.actors.remote.error_codec import describe
from holon_actors.mesh import (
    CallTimeout,
    MeshNode,
    NoHealthyEndpoint,
    Router,
    ServiceOverloaded,
    StaticDiscovery,
    call,
)
from holon_actors.mesh.messages import Answered, CallFlow
from holon_actors.serving import Code, OutcomeUnknown
from holon_actors.testing import Simulation
from tests.mesh.scripted import LOST, OVERLOADED, Script, done, lose, refuse, run
from tests.mesh.two_hops import calls_seen, serve
from tests.support.soak import runs


def test_three_layers_of_routers_make_three_attempts_and_not_27() -> None:
    @flow(idempotent=True)
    async def lower() -> None:
        await call("work")

    @flow(idempotent=True)
    async def upper() -> None:
        await call("lower")

    async def scenario(sim: Simulation, _: Router) -> None:
        for name in ("lower-1", "lower-2", "lower-3"):
            await serve(sim, name, {"lower": lower}, "a", "b", "c", "d")
        for name in ("upper-1", "upper-2", "upper-3"):
            await serve(sim, name, {"upper": upper}, "lower-1", "lower-2", "lower-3")
        discovery = StaticDiscovery([f"sim://upper-{number}" for number in (1, 2, 3)])
        async with Router(discovery=discovery, system=sim.node("top")) as router:
            with pytest.raises(NoHealthyEndpoint, match="service 'work'"):
                await router.call("upper")

    assert len(run(dict.fromkeys("abcd", lose), scenario)) == 3


def test_what_a_router_below_has_given_up_is_not_tried_again() -> None:
    error = describe(NoHealthyEndpoint("below", "given up there", ["tcp://x"]))

    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(NoHealthyEndpoint, match="service 'below': given up there"):
            await router.call("work")

    failed = Answered(Code.FAILED.value, None, error)
    assert len(run(dict.fromkeys("abc", lambda _: failed), scenario)) == 1


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("script", [refuse, lose])
def test_a_service_that_fails_sees_a_quarter_more_calls_at_most_through_two_hops(
    script: Script,
) -> None:
    calls = runs(2_000, quick=100)
    free = 100  # of the budget of a node, for ten seconds: a twentieth of 2,000 calls
    assert calls < calls_seen(script, calls) <= 1.2 * calls + free


def test_of_engines_that_retry_only_the_first_does_so_across_nodes() -> None:
    ran: Counter[str] = Counter()

    @flow(idempotent=True)
    async def below() -> None:
        ran["below"] += 1
        raise LookupError("always")

    @flow(idempotent=True)
    async def above() -> None:
        ran["above"] += 1
        await call("below")

    async def scenario(sim: Simulation) -> None:
        recovery = ErrorRecovery(max_retries=2, delay=0.01)
        for name, served in (("lower", below), ("upper", above)):
            system = sim.node(name)
            node = MeshNode(
                name,
                system=system,
                flows={served.meta.name: served},
                engine=Engine(system=system, error_recovery=recovery),
                discovery=StaticDiscovery(["sim://lower"]),
            )
            await node.start()
        discovery = StaticDiscovery(["sim://lower", "sim://upper"])
        async with Router(discovery=discovery, system=sim.node("top")) as router:
            with pytest.raises(LookupError):
                await router.call("above")
            assert ran == {"above": 3, "below": 3}
            with pytest.raises(LookupError):
                await router.call("below")  # nobody else retries it
            assert ran == {"above": 3, "below": 6}

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_a_service_that_fails_leaves_others_their_budget() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        for name, more in (("work", 10), ("scripted/work", 0), ("other", 10)):
            before = len(calls)
            for _ in range(20):
                with pytest.raises(ServiceOverloaded):
                    await router.call(name)
            assert len(calls) == before + 20 + more, name

    calls: list[CallFlow] = []

    def note(call: CallFlow) -> Answered:
        calls.append(call)
        return OVERLOADED

    ten = RetryBudget(ratio=0.0, per_second=1.0, window=10.0)
    nodes = [f"n{number}" for number in range(50)]
    run(dict.fromkeys(nodes, note), scenario, flows=("work", "other"), retry_budget=ten)


def test_hedges_and_retries_share_one_budget() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(CallTimeout):
            await router.hedge("work", "silent", timeout=5.0)  # the second call uses the budget up
        with pytest.raises(ServiceOverloaded):
            await router.call("work", "full")

    def answer(call: CallFlow) -> Answered | None:
        return None if call.input == "silent" else OVERLOADED

    one = RetryBudget(ratio=0.0, per_second=0.1, window=10.0)
    calls = run(dict.fromkeys("abc", answer), scenario, retry_budget=one)
    assert Counter(call.input for call in calls) == {"silent": 2, "full": 1}


@pytest.mark.slow
def test_a_service_that_refuses_every_call_sees_a_fifth_more_of_them_at_most() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        for _ in range(500):
            with pytest.raises(ServiceOverloaded):
                await router.call("work")

    budget = RetryBudget(per_second=0.0)
    calls = run(dict.fromkeys("abc", refuse), scenario, retry_budget=budget)
    assert 500 < len(calls) <= 600


def test_a_retry_counts_from_its_decision_and_not_when_it_is_sent() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        calling = [asyncio.ensure_future(router.call("work", number)) for number in range(2)]
        (failed,), (waits,) = await asyncio.wait(calling, return_when=asyncio.FIRST_COMPLETED)
        with pytest.raises(NoHealthyEndpoint):
            failed.result()
        assert len(calls) == 2  # the budget is used up, and nothing was sent again yet
        assert await waits == calls[2].input

    calls: list[CallFlow] = []

    def answer(call: CallFlow) -> Answered:
        calls.append(call)
        return LOST if len(calls) <= 2 else done(call)

    one = RetryBudget(ratio=0.0, per_second=0.1, window=10.0)
    assert len(run({"a": answer}, scenario, retry_budget=one)) == 3


def test_with_an_empty_budget_a_call_fails_at_once_with_the_last_error() -> None:
    async def scenario(sim: Simulation, router: Router) -> None:
        began = router.system.clock()
        with pytest.raises(ServiceOverloaded) as raised:
            await router.call("work")
        assert router.system.clock() - began < 0.1
        assert raised.value.retry_after == 2.0
        assert raised.value.service == "work"
        assert len(raised.value.endpoints) == 1

    assert (
        len(
            run(
                {"a": refuse, "b": refuse},
                scenario,
                retry_budget=RetryBudget(ratio=0.0, per_second=0.0),
            )
        )
        == 1
    )


def test_no_two_callers_wait_equally_long() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        async with asyncio.TaskGroup() as tasks:
            for number in range(20):
                tasks.create_task(router.call("work", number))
        began, *later = times.values()
        assert len(began) == 2
        pauses = {round(again - first, 4) for first, again in (began, *later)}
        assert len(pauses) > 15
        assert all(0.05 <= pause_s <= 0.2 for pause_s in pauses)

    times: dict[int, list[float]] = {}

    def answer(call: CallFlow) -> Answered:
        tries = times.setdefault(call.input, [])
        tries.append(asyncio.get_running_loop().time())
        return LOST if len(tries) == 1 else done(call)

    run({"a": answer}, scenario)


def test_a_node_that_asks_for_a_pause_gets_it() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        clock = router.system.clock
        while not refused_at:
            await router.call("work")
        while len(refused_at) < 2:
            await router.call("work")
            await asyncio.sleep(0.01)
            assert clock() < refused_at[0] + 4.0
        assert refused_at[1] - refused_at[0] >= 2.0  # what `OVERLOADED` asks for

    refused_at: list[float] = []

    def full(_: CallFlow) -> Answered:
        refused_at.append(asyncio.get_running_loop().time())
        return OVERLOADED

    run({"full": full, "free": done, "idle": done}, scenario)


@pytest.mark.parametrize("pause", [-1.0, float("nan"), float("inf")])
def test_after_a_pause_that_makes_no_sense_a_call_is_not_made_again(pause: float) -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        with pytest.raises(ServiceOverloaded) as raised:
            await router.call("work")
        assert raised.value.retry_after == 1.0

    odd = Answered(Code.OVERLOADED.value, None, None, pause)
    assert len(run(dict.fromkeys("abc", lambda _: odd), scenario)) == 1


@pytest.mark.system
async def test_a_stream_of_which_an_item_was_read_is_not_begun_again() -> None:
    began: list[str] = []

    @flow(idempotent=True)
    async def count_up(name: str) -> AsyncIterator[int]:
        began.append(name)
        yield 1
        await asyncio.Event().wait()

    first, second = (
        MeshNode("s", port=0, instance=name, flows={"count": count_up}) for name in "ab"
    )
    async with first, second:
        discovery = StaticDiscovery([first.endpoint, second.endpoint])
        async with Router(discovery=discovery) as router:
            items = router.stream("count", "read")
            assert await anext(items) == 1
            for node in (first, second):
                if node.describe()["flows"][0]["in_flight"]:
                    assert await node.drain(0.0) == 1
            with pytest.raises(NoHealthyEndpoint, match="after 1 items"):
                await anext(items)
    assert began == ["read"]


def test_a_call_that_has_not_begun_is_always_safe_to_make_elsewhere() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        assert [await router.call("work", n) for n in range(20)] == [*range(20)]

    calls = run({"full": refuse, "free": done}, scenario, at_most_once=True)
    assert len(calls) > 20


def test_a_lost_call_is_made_again_only_if_the_flow_may_run_twice() -> None:
    async def lost_each_time(_: Simulation, router: Router) -> None:
        with pytest.raises(NoHealthyEndpoint, match=r"'work'.*sim://a"):
            await router.call("work")

    async def lost_once(_: Simulation, router: Router) -> None:
        with pytest.raises(OutcomeUnknown, match="'work' may have run"):
            await router.call("work")

    nodes = dict.fromkeys("abcde", lose)
    assert len(run(nodes, lost_each_time)) == 3
    assert len(run(nodes, lost_once, at_most_once=True)) == 1


def _slow_then(script: Script) -> Script:
    """Answer 30 calls after a second each, and then as `script` does."""
    numbers = count()

    async def answer_late(call: CallFlow) -> Answered:
        await asyncio.sleep(1.0)
        return done(call)

    def answer(call: CallFlow) -> Answered | Awaitable[Answered] | None:
        return answer_late(call) if next(numbers) < 30 else script(call)

    return answer


@pytest.mark.parametrize(("timeout_s", "attempts"), [(0.9, 1), (5.0, 3)])
def test_no_call_is_made_again_with_less_time_left_than_it_usually_takes(
    timeout_s: float, attempts: int
) -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        for _ in range(30):
            await router.call("work")
        began = router.system.clock()
        with pytest.raises(NoHealthyEndpoint):
            await router.call("work", "lost", timeout=timeout_s)
        assert router.system.clock() - began < 0.5  # it does not wait for its deadline

    calls = run(dict.fromkeys("abc", _slow_then(lose)), scenario)
    assert [call.input for call in calls].count("lost") == attempts


@pytest.mark.parametrize(("timeout_s", "attempts"), [(1.8, 1), (5.0, 2)])
def test_no_call_is_hedged_with_less_time_left_than_it_usually_takes(
    timeout_s: float, attempts: int
) -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        for _ in range(30):
            await router.call("work")
        with pytest.raises(CallTimeout):
            await router.hedge("work", "silent", timeout=timeout_s)

    calls = run(dict.fromkeys("abc", _slow_then(lambda _: None)), scenario)
    assert [call.input for call in calls].count("silent") == attempts
