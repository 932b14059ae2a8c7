"""Handlers that begin at once, their tasks, and cancellations at difficult moments."""

from __future__ import annotations

import asyncio
import gc
from contextvars import ContextVar, copy_context
from typing import Any

import pytest

from holon_actors import ActorStopped, ActorSystem
from holon_actors.util.loops.eager_tasks import steps_in
from tests.actors.kit import Echo, Scripted, ended, iterations


async def answer_later(me: Any, message: Any, sender: Any) -> Any:
    await asyncio.sleep(0)
    return message


async def answer_now(me: Any, message: Any, sender: Any) -> Any:
    return message


def current_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task


async def test_a_handler_that_cancels_its_own_task_ends_where_it_waits(system: ActorSystem) -> None:
    async def cancel_and_wait(me: Any, message: Any, sender: Any) -> None:
        current_task().cancel()
        await asyncio.Event().wait()

    with pytest.raises(ActorStopped):
        await system.spawn(Scripted, cancel_and_wait).ask(1)
    assert await system.spawn(Scripted, answer_later).ask(2, timeout=30) == 2


async def test_a_handler_that_cancels_its_task_and_returns_does_not_harm_the_next_one(
    system: ActorSystem,
) -> None:
    async def cancel_and_return(me: Any, message: Any, sender: Any) -> str:
        current_task().cancel()
        return "done"

    assert await system.spawn(Scripted, cancel_and_return).ask(1) == "done"
    assert await system.spawn(Scripted, answer_later).ask(2, timeout=30) == 2


async def test_a_handler_cancelled_in_the_turn_that_began_it_ends(system: ActorSystem) -> None:
    tasks: list[asyncio.Task[Any]] = []

    async def wait(me: Any, message: Any, sender: Any) -> None:
        tasks.append(current_task())
        await asyncio.Event().wait()

    waiting = system.spawn(Scripted, wait)
    cancelling = system.spawn(Scripted, lambda me, message, sender: tasks[0].cancel() and None)
    waiting.tell(1)
    cancelling.tell(1)
    async with asyncio.timeout(30):
        await ended(system, waiting)


async def test_handlers_go_on_after_everything_was_cancelled(system: ActorSystem) -> None:
    assert await system.spawn(Scripted, answer_now).ask(1) == 1
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
    await iterations()
    assert await system.spawn(Scripted, answer_later).ask(2, timeout=30) == 2


async def test_nested_handlers_leave_no_task_behind() -> None:
    complaints: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, what: complaints.append(what))
    async with ActorSystem("test") as system:
        inner = system.spawn(Scripted, answer_now)

        async def ask_inner(me: Any, message: Any, sender: Any) -> Any:
            return await me.ask(inner, message)

        outer = system.spawn(Scripted, ask_inner)
        for n in range(5):
            assert await outer.ask(n) == n
            await iterations()
    await iterations()
    gc.collect()
    assert complaints == []
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_a_sync_handler_is_not_reentered_by_an_eager_task(system: ActorSystem) -> None:
    loop = asyncio.get_running_loop()
    loop.set_task_factory(asyncio.eager_task_factory)  # type: ignore[attr-defined,unused-ignore]
    steps: list[Any] = []
    tasks: list[asyncio.Task[Any]] = []

    def handle(me: Any, message: Any, sender: Any) -> None:
        steps.append(("begin", message))
        if message == 1:
            tasks.append(asyncio.create_task(me.ref.ask(2)))
        steps.append(("end", message))

    await system.spawn(Scripted, handle).ask(1)
    await tasks[0]
    assert steps == [("begin", 1), ("end", 1), ("begin", 2), ("end", 2)]


async def test_an_eager_ask_of_a_constructor_waits_until_the_actor_is_built(
    system: ActorSystem,
) -> None:
    loop = asyncio.get_running_loop()
    loop.set_task_factory(asyncio.eager_task_factory)  # type: ignore[attr-defined,unused-ignore]
    tasks: list[asyncio.Task[Any]] = []

    class Impatient(Echo):
        def __init__(self) -> None:
            tasks.append(asyncio.create_task(self.ref.ask("hello")))

    system.spawn(Impatient)
    assert await asyncio.gather(*tasks) == ["hello"]


# --- context steps ---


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
