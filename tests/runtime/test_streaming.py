"""Flows that are generators: items come as they are made, and the slot is held until the end."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing

import pytest

from holon_actors import Engine, FlowInputError, flow, flows
from holon_actors.flows import FlowOutputError
from holon_actors.runtime import ExecutionTimeout, WrongIsolation
from holon_actors.runtime.streaming import submit_stream
from tests.runtime.patience import HOUR_S, LoopClock
from tests.support.waiting import until

made: list[object] = []


@flow
def numbers(count: int) -> Iterator[int]:
    made.clear()
    try:
        for number in range(count):
            made.append(number)
            yield number
    finally:
        made.append("closed")


@flow
async def letters(text: str) -> AsyncIterator[str]:
    made.clear()
    try:
        for letter in text:
            made.append(letter)
            yield letter
    finally:
        made.append("closed")


@flow
def broken() -> Iterator[int]:
    yield 1
    raise KeyError("second")


async def test_items_come_in_order_from_threads_and_from_the_loop() -> None:
    async with Engine() as engine:
        assert [item async for item in engine.stream(numbers, 100)] == [*range(100)]
        assert [item async for item in engine.stream(letters, "abc")] == ["a", "b", "c"]
        assert [item async for item in engine.stream(numbers | list, 3)] == [0, 1, 2]


async def test_a_flow_is_only_some_items_ahead_of_its_reader() -> None:
    async with Engine() as engine, aclosing(engine.stream(letters, "x" * 1_000)) as items:
        assert await anext(items) == "x"
        for _ in range(100):
            await asyncio.sleep(0)
        assert len(made) < 30


@pytest.mark.parametrize(("streamed", "value"), [(numbers, 1_000), (letters, "x" * 1_000)])
async def test_a_closed_stream_ends_its_flow_and_frees_the_slot(
    streamed: object, value: object
) -> None:
    async with Engine(max_concurrency=1) as engine:
        async with aclosing(engine.stream(streamed, value)) as items:  # type: ignore[arg-type,type-var]
            await anext(items)
            assert engine.stats().running == 1
        await until(lambda: made[-1] == "closed")
        assert [item async for item in engine.stream(numbers, 2)] == [0, 1]


async def test_a_thread_whose_reader_stalls_frees_its_slot_when_it_is_cancelled() -> None:
    stalls = asyncio.Event()

    async def put(_item: int) -> None:
        stalls.set()
        await asyncio.Event().wait()

    async with Engine(max_concurrency=1) as engine:
        execution = submit_stream(engine, numbers, 1_000, put, isolation="thread")
        await stalls.wait()
        execution.cancel()
        assert await engine.execute(flow(abs), -1) == 1
        assert made[0] == 0
        assert 1 not in made


async def test_an_error_comes_after_the_items_before_it() -> None:
    async with Engine() as engine:
        items = engine.stream(broken)
        assert await anext(items) == 1
        with pytest.raises(KeyError, match="second"):
            await anext(items)


async def test_a_stream_ends_with_its_time() -> None:
    async def forever() -> AsyncIterator[int]:
        yield 1
        await asyncio.Event().wait()

    clock = LoopClock()
    async with Engine() as engine:
        items = engine.stream(flow(forever), timeout=HOUR_S)
        assert await anext(items) == 1
        clock.skip(HOUR_S)
        with pytest.raises(ExecutionTimeout):
            await anext(items)


async def test_an_async_generator_that_a_thread_has_chosen_is_streamed_and_closed() -> None:
    closed = asyncio.Event()

    async def endless(start: int) -> AsyncIterator[int]:
        try:
            while True:
                yield (start := start + 1)
        finally:
            closed.set()

    async with Engine() as engine:
        async with aclosing(engine.stream(flows.when(bool, endless), 1)) as items:
            assert [await anext(items), await anext(items)] == [2, 3]
        await closed.wait()


async def test_what_cannot_stream_says_why() -> None:
    async with Engine() as engine:
        with pytest.raises(FlowOutputError, match="a stream needs a generator or a list; got 3"):
            await anext(engine.stream(flow(len), "abc"))
        with pytest.raises(WrongIsolation, match="stream"):
            await anext(engine.stream(numbers, 1, isolation="process"))
        with pytest.raises(FlowInputError, match="count"):
            await anext(engine.stream(numbers, "many"))


def test_threads_of_streams_end_with_the_engine() -> None:
    async def read_one() -> None:
        async with Engine() as engine, aclosing(engine.stream(numbers, 1_000)) as items:
            await anext(items)

    before = set(threading.enumerate())
    asyncio.run(read_one())
    for thread in set(threading.enumerate()) - before:
        thread.join(30)
        assert not thread.is_alive(), thread
