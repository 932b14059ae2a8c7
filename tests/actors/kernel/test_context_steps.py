"""Coroutines whose steps run in another context than that of their task."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar, copy_context

import pytest

from holon_actors.actors.kernel._tasks import steps_in

PLACE: ContextVar[str] = ContextVar("place", default="task")


async def test_all_steps_run_in_the_given_context() -> None:
    async def work() -> list[str]:
        seen = [PLACE.get()]
        token = PLACE.set("work")
        await asyncio.sleep(0)
        seen.append(PLACE.get())
        PLACE.reset(token)
        return [*seen, PLACE.get()]

    context = copy_context()
    context.run(PLACE.set, "context")
    assert await steps_in(context, work()) == ["context", "work", "context"]
    assert PLACE.get() == "task"


async def test_a_cancellation_and_errors_pass_through() -> None:
    seen: list[str] = []

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            seen.append("cancelled")
            await asyncio.sleep(0)
            raise ValueError("after the clean-up") from None

    async def run() -> None:
        await steps_in(copy_context(), work())

    task = asyncio.create_task(run())
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(ValueError, match="after the clean-up"):
        await task
    assert seen == ["cancelled"]


def test_closing_closes_the_coroutine_in_its_context() -> None:
    seen: list[str] = []

    async def work() -> None:
        try:
            await asyncio.sleep(0)
        finally:
            seen.append(PLACE.get())

    context = copy_context()
    context.run(PLACE.set, "context")

    async def run() -> None:
        await steps_in(context, work())

    running = run()
    running.send(None)
    running.close()
    assert seen == ["context"]
