"""Stack dumps of several processes, requested one after the other."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from functools import partial

import pytest

from holon_actors.actors.process.stack_dumps import StackDumps


@pytest.fixture
async def stack_dumps() -> StackDumps:
    return StackDumps(asyncio.get_running_loop())


@pytest.fixture(autouse=True)
def closed(stack_dumps: StackDumps) -> Iterator[None]:
    yield
    stack_dumps.close()
    os.close(stack_dumps.write_end)


async def test_each_caller_gets_the_stacks_of_its_process(stack_dumps: StackDumps) -> None:
    def answer(name: str) -> None:
        os.write(stack_dumps.write_end, name.encode())

    names = ["a", "b", "c"]
    assert (
        await asyncio.gather(*(stack_dumps.dump(partial(answer, name)) for name in names)) == names
    )


async def test_an_answer_in_parts_is_one(stack_dumps: StackDumps) -> None:
    def answer() -> None:
        os.write(stack_dumps.write_end, b"first ")
        asyncio.get_running_loop().call_soon(os.write, stack_dumps.write_end, b"second")

    assert await stack_dumps.dump(answer) == "first second"


async def test_late_output_is_not_returned_to_the_next_caller(
    stack_dumps: StackDumps, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holon_actors.actors.process.stack_dumps._REPLY_S", 0.01)
    os.write(stack_dumps.write_end, b"late")
    assert await stack_dumps.dump(lambda: None) == ""


async def test_after_close_no_process_is_asked(stack_dumps: StackDumps) -> None:
    stack_dumps.close()
    asked: list[int] = []
    assert await stack_dumps.dump(lambda: asked.append(1)) == ""
    assert asked == []
