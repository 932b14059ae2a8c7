"""A server under loads of many shapes, in virtual time: it answers under a lasting overload, and
rejects nothing under a burst or a stall.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from typing import Any, NamedTuple

import pytest

from holon_actors import Engine, flow
from holon_actors.serving import Call, Catalog, Code, FlowServer
from tests.support.virtual_time import run_virtual

TIMEOUT_S = 10.0
SLOTS = 2


class Arrival(NamedTuple):
    at_s: float
    takes_s: float = 1.0
    timeout_s: float = TIMEOUT_S
    flow: str = "work"


class Outcome(NamedTuple):
    arrival: Arrival
    code: Code
    has_run: bool


def steady(load: float, until_s: float, takes_s: float = 1.0) -> list[Arrival]:
    """Return arrivals at `load` times the capacity."""
    gap_s = takes_s / SLOTS / load
    return [Arrival(number * gap_s, takes_s) for number in range(int(until_s / gap_s))]


def serve(
    arrivals: list[Arrival],
    *,
    stalls: tuple[tuple[float, float], ...] = (),
    engine_slots: int = 100,
    **limits: Any,
) -> list[Outcome]:
    """Serve the arrivals. No call makes progress between the start and the end of a stall."""
    started_numbers = set()

    async def scenario() -> list[Outcome]:
        clock = asyncio.get_running_loop().time
        origin = clock()

        async def work(number: int) -> None:
            started_numbers.add(number)
            for start_s, end_s in stalls:
                if start_s <= clock() - origin < end_s:
                    await asyncio.sleep(origin + end_s - clock())
            await asyncio.sleep(arrivals[number].takes_s)

        async def call(number: int, arrival: Arrival) -> Outcome:
            await asyncio.sleep(arrival.at_s + number * 1e-5)
            request = Call(flow=arrival.flow, input=number, timeout=arrival.timeout_s)
            answer = await server.answer(request)
            return Outcome(arrival, answer.code, number in started_numbers)

        options = limits or {"max_concurrency": SLOTS}
        catalog = Catalog({name: flow(work, **options) for name in ("work", "other")})
        async with Engine(max_concurrency=engine_slots, queue_size=1_000) as engine:
            server = FlowServer(catalog, engine, clock=clock, rng=random.Random(1))
            return await asyncio.gather(*map(call, range(len(arrivals)), arrivals))

    return run_virtual(scenario())


def count_codes(outcomes: list[Outcome]) -> Counter[Code]:
    return Counter(outcome.code for outcome in outcomes)


LIMITS: dict[str, dict[str, Any]] = {
    "limit of the flow": {"max_concurrency": SLOTS},
    "limit with retries": {"max_concurrency": SLOTS, "retries": 2},
    "slots of the engine": {"engine_slots": SLOTS, "isolation": "loop"},
}


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("load", [1.25, 5.0])
@pytest.mark.parametrize("limits", LIMITS.values(), ids=list(LIMITS))
def test_an_overloaded_server_answers_and_rejects_only_calls_that_have_not_run(
    load: float, limits: dict[str, Any]
) -> None:
    outcomes = serve(steady(load, until_s=120, takes_s=0.5), **limits)
    last_minute = [outcome for outcome in outcomes if outcome.arrival.at_s >= 60]
    capacity = 60 * SLOTS / 0.5
    assert count_codes(last_minute)[Code.OK] >= 0.7 * capacity
    rejected = [outcome for outcome in outcomes if outcome.code is Code.OVERLOADED]
    assert rejected
    assert not any(outcome.has_run for outcome in rejected)


QUICK_CALLS = [Arrival(number * 0.5, takes_s=0.01) for number in range(90)]
PASSING_LOADS: dict[str, tuple[list[Arrival], tuple[tuple[float, float], ...]]] = {
    "95% of the capacity": (steady(0.95, until_s=40), ()),
    "a burst that fits": ([Arrival(0)] * 18, ()),
    "a burst that is too large": ([Arrival(0)] * 60, ()),
    "a burst in which a late call hangs": ([*[Arrival(0)] * 12, Arrival(0, 99), Arrival(1)], ()),
    "a burst and impatient callers": (
        [Arrival(0)] * 16 + [Arrival(at_s, timeout_s=1.5) for at_s in range(1, 8)],
        (),
    ),
    "slow calls before quick ones": ([Arrival(0, 7)] * 4 + QUICK_CALLS[2:], ()),
    "calls that always hang": ([Arrival(at_s, 99) for at_s in range(0, 60, 6)], ()),
    "a stall of one timeout": (QUICK_CALLS, ((0, 11),)),
    "a stall of almost two timeouts": (QUICK_CALLS, ((0, 19),)),
    "two stalls": (QUICK_CALLS, ((0, 12), (14, 26))),
}


@pytest.mark.parametrize("name", PASSING_LOADS)
def test_a_load_that_passes_gets_no_call_rejected(name: str) -> None:
    arrivals, stalls = PASSING_LOADS[name]
    assert Code.OVERLOADED not in count_codes(serve(arrivals, stalls=stalls))


def test_the_overload_of_one_flow_rejects_no_call_of_another() -> None:
    burst = [Arrival(25, flow="other")] * 18
    outcomes = serve(burst + steady(2.0, until_s=40))
    assert count_codes(outcomes[: len(burst)]) == {Code.OK: len(burst)}
    assert Code.OVERLOADED in count_codes(outcomes)


def some_hang(start_s: int, end_s: int) -> list[Arrival]:
    """Return two calls a second, of which every fourth hangs."""
    ticks = range(2 * start_s, 2 * end_s)
    return [Arrival(tick / 2, 0.01 if tick % 4 else 99) for tick in ticks]


@pytest.mark.slow
@pytest.mark.parametrize("overload_s", [0, 40])
def test_quick_calls_are_answered_beside_calls_that_hang(overload_s: int) -> None:
    outcomes = serve(steady(2.0, until_s=overload_s) + some_hang(40, 150))
    late_outcomes = [outcome for outcome in outcomes if outcome.arrival.at_s >= 110]
    assert count_codes(late_outcomes)[Code.OK] == 60


@pytest.mark.slow
def test_many_quick_answers_hide_no_overload() -> None:
    cache_hits = [Arrival(tick / 7, takes_s=0.001) for tick in range(7 * 120)]
    outcomes = serve(steady(1.5, until_s=120) + cache_hits)
    misses = [outcome for outcome in outcomes if outcome.arrival.takes_s == 1]
    last_minute = [miss for miss in misses if miss.arrival.at_s >= 60]
    assert count_codes(last_minute)[Code.OK] >= 0.7 * 60 * SLOTS
