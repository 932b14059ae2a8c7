"""A pool's `send` that waits for room in the mailbox of a worker that drops out."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import ActorStopped, Bounded, PerNode, Remote, remotable
from holon_actors.testing import Simulation
from tests.actors.placement.kit import JOURNAL, Do, Scene, Work, Worker, handled


@remotable
class FirstCannotStart(Worker):
    def started(self) -> None:
        if self.address.name == "worker-1":
            raise ValueError("a broken release")


@pytest.mark.parametrize("routing", ["round-robin", "consistent-hash", "broadcast"])
@pytest.mark.parametrize(
    ("size", "dispatcher"), [(2, "loop"), (2, Remote()), (PerNode(2), Remote())]
)
def test_a_worker_that_cannot_start_does_not_block_senders(
    routing: str, size: Any, dispatcher: Any
) -> None:
    async def scenario(sim: Simulation) -> None:
        home = await Scene(sim).start("a")
        pool = home.spawn_pool(
            FirstCannotStart,
            size=size,
            dispatcher=dispatcher,
            mailbox=Bounded(1),
            routing=routing,
            key=(lambda work: work.number) if routing == "consistent-hash" else None,
        )
        async with asyncio.timeout(60):
            await asyncio.gather(*(pool.send(Work(number)) for number in range(20)))
        await asyncio.sleep(1)
        assert len(handled()) == len(set(handled())) >= 17  # the rest wait for the first worker

    JOURNAL.clear()
    Simulation().run(scenario)


@pytest.mark.parametrize(
    ("routing", "takers"), [("round-robin", 1), ("broadcast", 2)], ids=["one", "all"]
)
def test_the_others_get_a_message_whose_worker_has_stopped(routing: str, takers: int) -> None:
    async def scenario(sim: Simulation) -> None:
        home = await Scene(sim).start()
        pool = home.spawn_pool(Worker, size=3, routing=routing, mailbox=Bounded(1))
        first = home.lookup(f"{pool.path}/worker-1")
        first.tell(Work(1, 5.0))
        await asyncio.sleep(1)
        first.tell(Do("count"))
        sending = asyncio.create_task(pool.send(Work(2)))
        await asyncio.sleep(1)
        first.stop()
        await sending
        await asyncio.sleep(10)
        assert handled().count(2) == takers

    JOURNAL.clear()
    Simulation().run(scenario)


@pytest.mark.parametrize("routing", ["round-robin", "broadcast"])
def test_a_waiting_send_raises_when_the_pool_stops(routing: str) -> None:
    async def scenario(sim: Simulation) -> None:
        home = await Scene(sim).start()
        pool = home.spawn_pool(Worker, size=2, routing=routing, mailbox=Bounded(1))

        async def send_all() -> None:
            for number in range(9):
                await pool.send(Work(number, 5.0))

        sending = asyncio.create_task(send_all())
        await asyncio.sleep(1)
        pool.stop()
        with pytest.raises(ActorStopped):
            await sending

    Simulation().run(scenario)
