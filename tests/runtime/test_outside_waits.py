"""Flows that wait for something outside of their engine."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.runtime import Engine, ErrorRecovery, ExecutionTimeout, execution
from holon_actors.runtime.execution import without_slot
from tests.runtime.patience import HOUR_S, LoopClock
from tests.support.waiting import until


class Crowd:
    """Counts the flows that run at once."""

    def __init__(self) -> None:
        self.running = self.most = 0

    def __enter__(self) -> None:
        self.running += 1
        self.most = max(self.most, self.running)

    def __exit__(self, *_: object) -> None:
        self.running -= 1


async def test_a_flow_that_waits_outside_leaves_its_slot_and_takes_one_to_go_on() -> None:
    crowd, answers = Crowd(), [asyncio.Event() for _ in range(5)]
    asked: list[int] = []

    @flow
    async def ask(number: int) -> int:
        with crowd:
            await asyncio.sleep(0)
            asked.append(number)
        await without_slot(answers[number].wait())
        with crowd:
            for _ in range(5):
                await asyncio.sleep(0)
        return number

    async with Engine(max_concurrency=1) as engine:
        asking = [engine.submit(ask, number) for number in range(5)]
        await until(lambda: len(asked) == 5)
        assert engine.stats().running == 0
        assert engine.stats().waiting_for_children == 5
        for answer in answers:
            answer.set()
        assert await asyncio.gather(*asking) == [*range(5)]
        assert crowd.most == 1
    assert engine.stats().leases == ()


async def test_a_flow_that_comes_back_goes_before_the_queue() -> None:
    answer, gate, order = asyncio.Event(), asyncio.Event(), list[str]()

    @flow
    async def ask(_: Any) -> None:
        order.append("asks")
        await without_slot(answer.wait())
        order.append("is back")

    @flow
    async def work(name: str) -> None:
        order.append(name)
        await gate.wait()

    async with Engine(max_concurrency=1) as engine:
        engine.submit(ask)
        engine.submit(work, "first")
        engine.submit(work, "second")
        await until(lambda: "first" in order)
        answer.set()
        await asyncio.sleep(0)
        gate.set()
    assert order == ["asks", "first", "is back", "second"]


async def test_a_flow_whose_time_is_over_cleans_up_without_waiting_for_a_slot() -> None:
    slot_is_taken, gate, cleaned = asyncio.Event(), asyncio.Event(), asyncio.Event()

    @flow
    async def ask(_: Any) -> None:
        try:
            await without_slot(slot_is_taken.wait())
        finally:
            cleaned.set()

    @flow
    async def work(_: Any) -> None:
        slot_is_taken.set()
        await gate.wait()

    clock = LoopClock()
    async with Engine(max_concurrency=1) as engine:
        asking = engine.submit(ask, timeout=HOUR_S)
        working = engine.submit(work)
        await slot_is_taken.wait()
        clock.skip(HOUR_S)
        with pytest.raises(ExecutionTimeout):
            await asking
        await cleaned.wait()
        assert not working.done()
        gate.set()
        await working
        assert engine.stats().abandoned == 0


async def test_a_flow_waits_again_when_it_is_tried_again() -> None:
    attempts: list[int] = []

    @flow
    async def ask(_: Any) -> int:
        attempts.append(1)
        await without_slot(asyncio.sleep(0))
        if len(attempts) < 3:
            raise LookupError
        return len(attempts)

    recovery = ErrorRecovery(max_retries=5, delay=0.001)
    async with Engine(max_concurrency=1, error_recovery=recovery) as engine:
        assert await engine.execute(ask) == 3


async def test_flows_beyond_a_limit_keep_their_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(execution, "WAITING_MAX", 2)
    answer, asked = asyncio.Event(), list[int]()

    @flow
    async def ask(number: int) -> None:
        asked.append(number)
        await without_slot(answer.wait())

    async with Engine(max_concurrency=1) as engine:
        for number in range(5):
            engine.submit(ask, number)
        await until(lambda: len(asked) >= 3 and engine.stats().running == 1)
        assert asked == [0, 1, 2]
        assert engine.stats().queued == 2
        answer.set()
    assert asked == [*range(5)]


async def test_outside_of_a_flow_it_is_a_plain_await() -> None:
    assert await without_slot(asyncio.sleep(0, "done")) == "done"
