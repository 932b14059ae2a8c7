"""Deadlines of served calls."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest

from holon_actors import Engine, flow
from holon_actors.flows import Isolation
from holon_actors.serving import Call, Catalog, Code, FlowServer
from holon_actors.serving.server import DropLimit
from tests.runtime.sample_flows import time_left
from tests.support.waiting import until

ran: Counter[str] = Counter()
gate = asyncio.Event()


@flow
async def hold(_: Any) -> None:
    ran["hold"] += 1
    await gate.wait()


@flow
async def echo(value: str) -> str:
    ran[value] += 1
    return value


@pytest.fixture
async def server() -> AsyncIterator[FlowServer]:
    ran.clear()
    gate.clear()
    async with Engine(max_concurrency=1) as engine:
        flows = Catalog({"hold": hold, "echo": echo, "time_left": time_left})
        # The clock stands still, so all calls fall into one window of the limit on drops.
        yield FlowServer(flows, engine, clock=lambda: 0.0, rng=random.Random(1))


@pytest.mark.system
async def test_work_whose_time_is_over_is_dropped_without_running(
    server: FlowServer,
) -> None:
    holding = asyncio.ensure_future(server.answer(Call(flow="hold")))
    await until(lambda: ran)
    waiting = await server.answer(Call(flow="echo", input="queued", timeout=0.01))
    gate.set()
    await holding
    late = await server.answer(Call(flow="echo", input="late", timeout=0.0))
    assert (waiting.code, late.code) == (Code.TIMED_OUT, Code.TIMED_OUT)
    assert ran == {"hold": 1}


@pytest.mark.system
async def test_a_caller_whose_clock_is_wrong_still_gets_answers(server: FlowServer) -> None:
    codes = [
        (await server.answer(Call(flow="echo", input="late", timeout=-5.0))).code for _ in range(30)
    ]
    assert codes == [Code.TIMED_OUT] * 10 + [Code.OK] * 20


def test_at_most_a_fifth_of_all_calls_is_dropped_as_expired() -> None:
    limit = DropLimit()
    assert limit.may_drop(5_000, 0.0)
    assert sum(limit.may_drop(6_000, 1.0) for _ in range(1_000)) == 199
    assert not limit.may_drop(6_000, 9.9)
    assert sum(limit.may_drop(6_000, 10.0) for _ in range(1_000)) == 10


@pytest.mark.system
@pytest.mark.parametrize("isolation", ["inline", "thread", "process"])
async def test_a_flow_inherits_the_deadline_wherever_it_runs(
    server: FlowServer, isolation: Isolation
) -> None:
    server.catalog.add(isolation, time_left.with_meta(isolation=isolation))
    answer = await server.answer(Call(flow=isolation, timeout=50.0))
    assert 0 < answer.value <= 50
