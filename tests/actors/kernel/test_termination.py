"""The end of an actor while other threads send to it, and calls on an actor that has ended."""

from __future__ import annotations

import asyncio
import gc
from collections import deque
from typing import Any

import pytest

from holon_actors import Actor, ActorStopped, ActorSystem, DeadLetter, Directive, OneForOne
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.state import State
from tests.actors.kit import Boom, Collector, Heard, HowMany, Scripted, ended, iterations
from tests.actors.process.kit import Unstartable


def end_now(cell: Any) -> None:
    """Do what the event loop's thread may do between any two steps of a `tell` on another
    thread.
    """
    lifecycle = cell.lifecycle
    lifecycle._become(State.STOPPING)
    lifecycle.finish()


class Overtaken(deque[Any]):
    """A queue whose actor ends just before `append`."""

    cell: Cell

    def append(self, item: Any) -> None:
        end_now(self.cell)
        super().append(item)


async def test_a_tell_that_the_end_overtakes_is_a_dead_letter(system: ActorSystem) -> None:
    letters = Heard(system, DeadLetter)
    seen: list[Any] = []
    cell: Any = system.spawn(Collector, seen)
    cell._queue = Overtaken()
    cell._queue.cell = cell
    cell.tell("late")
    await letters.wait()
    assert [letter.message for letter in letters] == ["late"]
    assert not seen


async def test_no_message_of_an_ended_actor_reaches_another_one(system: ActorSystem) -> None:
    cell: Any = system.spawn(Collector, [])
    for n in range(3):
        cell.tell(n)
    assert await cell.ask(HowMany()) == 3
    held = cell._queue  # by a thread that was interrupted in the middle of its `tell`
    cell.stop()
    await ended(system, cell)
    others: list[Any] = [system.spawn(Collector, []) for _ in range(3)]
    for other in others:
        other.tell(1)
        other.tell(2)
    assert all(other._queue is not held for other in others)


async def test_a_first_message_that_the_end_overtakes_is_a_dead_letter(
    system: ActorSystem,
) -> None:
    letters = Heard(system, DeadLetter)
    cell: Any = system.spawn(Collector, [])

    class Gate:
        def __enter__(self) -> None:
            cell._dispatcher.lock = lock
            end_now(cell)

        def __exit__(self, *exc_info: object) -> None:
            pass

    lock, cell._dispatcher.lock = cell._dispatcher.lock, Gate()
    cell.tell("late")
    await letters.wait()
    assert [letter.message for letter in letters] == ["late"]


async def test_an_ended_actor_begins_nothing(system: ActorSystem) -> None:
    actors: list[Any] = []
    begun: list[int] = []

    async def work() -> None:
        begun.append(1)

    ref: Any = system.spawn(Scripted, lambda me, message, sender: actors.append(me))
    other: Any = system.spawn(Collector, [])
    await ref.ask(1)
    ref.stop()
    await ended(system, ref)
    actors[0].pipe_to_self(work())
    actors[0].set_receive_timeout(1)
    actors[0].watch(other)
    await iterations()
    gc.collect()  # a coroutine that was never awaited would complain now
    assert not begun
    assert ref.side_work.receive_timer is None
    assert not other.registrations.watchers


async def test_children_of_a_failed_constructor_are_waited_for() -> None:
    log: list[str] = []

    class Child(Actor):
        async def stopped(self) -> None:
            await asyncio.sleep(0)
            log.append("stopped")

    class Broken(Actor):
        def __init__(self) -> None:
            self.spawn(Child)
            raise Boom

    async with ActorSystem("test") as system:
        with pytest.raises(Boom):
            system.spawn(Broken, name="ada")
        assert system.lookup("/user/ada") is None
    assert log == ["stopped"]


async def test_a_shutdown_ends_the_asks_of_a_handler_that_does_not_end() -> None:
    over = asyncio.Event()

    async def stubborn(me: Any, message: Any, sender: Any) -> None:
        while not over.is_set():
            try:
                await over.wait()
            except asyncio.CancelledError:
                continue

    system = ActorSystem("test")
    ref = system.spawn(Scripted, stubborn)
    asks = [asyncio.create_task(ref.ask(n, timeout=1e6)) for n in range(2)]
    await iterations()
    report = await system.shutdown(timeout=0.01)
    assert report.abandoned == (ref.path,)
    for ask in asks:
        with pytest.raises(ActorStopped):
            await asyncio.wait_for(ask, 30)
    assert system.statistics().actors == 0
    over.set()
    await iterations()


async def test_a_shutdown_waits_for_pipes_that_it_cancelled() -> None:
    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)

    async with ActorSystem("test") as system:
        ref = system.spawn(Scripted, lambda me, message, sender: me.pipe_to_self(work()))
        await ref.ask(1)
        await iterations()
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.system
@pytest.mark.parametrize(
    ("dispatcher", "where"),
    [("loop", "started"), ("thread", "started"), ("process", "started"), ("process", "__init__")],
)
async def test_askers_learn_why_the_start_has_failed(
    system: ActorSystem, dispatcher: str, where: str
) -> None:
    ref = system.spawn(Unstartable, where, dispatcher=dispatcher)
    for _ in "waiting", "later":
        with pytest.raises(ActorStopped) as caught:
            await ref.ask("x", timeout=30)
        assert str(caught.value).endswith("(failed): ConnectionError: no database")
        assert isinstance(caught.value.__cause__, ConnectionError)
    with pytest.raises(ActorStopped, match="no database"):
        await ref.send("x")
    with pytest.raises(ActorStopped, match="no database"):
        await asyncio.to_thread(asyncio.run, ref.ask("x"))


async def test_askers_of_a_pool_learn_why_no_worker_is_left(system: ActorSystem) -> None:
    for strategy in None, OneForOne(decide=lambda error: Directive.STOP):
        pool = system.spawn_pool(Unstartable, "started", size=2, supervision=strategy)
        for _ in "waiting", "later":
            with pytest.raises(ActorStopped, match="no database") as caught:
                await pool.ask("x")
            assert isinstance(caught.value.__cause__, ConnectionError)


async def test_askers_of_a_child_learn_of_the_failure_that_its_parent_could_not_mend(
    system: ActorSystem,
) -> None:
    children: list[Any] = []

    class Parent(Actor):
        def started(self) -> None:
            children.append(self.spawn(Unstartable, "started"))

    parent = system.spawn(Parent)
    await ended(system, parent)
    with pytest.raises(ActorStopped, match="no database"):
        await parent.ask("x")
    for child in children:
        with pytest.raises(ActorStopped, match="no database"):
            await child.ask("x")


async def test_an_end_without_failure_has_no_cause(system: ActorSystem) -> None:
    class Untidy(Actor):
        def stopped(self) -> None:
            raise Boom

    ref = system.spawn(Untidy)
    ref.stop()
    await ended(system, ref)
    with pytest.raises(ActorStopped, match=r"\(stopped\)$") as caught:
        await ref.ask("x")
    assert caught.value.__cause__ is None
