"""Messages that a host has got, and gives back unread."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import OneForOne, PerNode, Priority, Remote, remotable
from tests.actors.placement.kit import JOURNAL, Do, Scene, Work, Worker, handled, simulated, until


@remotable
class Breakable(Worker):
    """Fails in a step of each start on a host where it has handled `Do("break", step)`."""

    def note(self, what: Any) -> None:
        if ("broken", self.system.name, what) in JOURNAL and type(what) is str:
            raise OSError(what)
        super().note(what)

    def do_break(self, step: str) -> None:
        JOURNAL.append(("broken", self.system.name, step))
        self.ref.tell("own")
        raise OSError(step)


@simulated
async def test_a_drain_stays_behind_the_messages_that_return_to_a_priority_mailbox(scene):
    home = await scene.start("a")
    mailbox = Priority(lambda message: getattr(message, "number", 0))
    ref = home.spawn(Worker, dispatcher=Remote(), mailbox=mailbox)
    for _ in range(20):
        await ref.ask(Do("count"))
    await scene.add("b")
    for number in range(1, 7):
        ref.tell(Work(number, 1.0))
    ref.stop(drain=True)
    await asyncio.sleep(0.5)
    await scene.hosts["a"].shutdown(30)
    await until(lambda: not ref.is_alive)
    assert (handled(), scene.letters) == ([1, 2, 3, 4, 5, 6], [])


async def break_a_worker(scene: Scene, step: str, **options: Any) -> None:
    home = await scene.start("a", "b")
    pool = home.spawn_pool(Breakable, size=PerNode(1), dispatcher=Remote(), **options)
    await until(lambda: pool.size == 2)
    for _ in range(40):
        await pool.ask(Do("count"))
    pool.tell(Do("break", step))
    for number in range(400):
        pool.tell(Work(number))
    await until(lambda: len(handled()) == 400)
    assert (sorted(handled()), scene.letters) == ([*range(400)], [])
    JOURNAL[:] = [entry for entry in JOURNAL if entry[0] != "broken"]
    await until(lambda: "own" in [what for _, _, what in JOURNAL])


@simulated
async def test_the_messages_in_flight_to_a_worker_that_cannot_restart_go_to_the_others(scene):
    await break_a_worker(scene, "init")


@pytest.mark.matrix
@pytest.mark.slow
@simulated
async def test_those_of_one_key_stay_in_order(scene):
    by_key = {"routing": "consistent-hash", "key": lambda _: 0}
    await break_a_worker(scene, "started", supervision=OneForOne(max_restarts=1), **by_key)
    assert handled() == [*range(400)]
