"""A worker between several coordinators."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorSystem, flow
from holon_actors.distributed import Worker
from holon_actors.distributed.messages import (
    BatchDone,
    BatchRefused,
    Enlist,
    InputPiece,
    RunBatch,
    WorkerReady,
)
from holon_actors.distributed.packed import pack, unpack


class Listener(Actor):
    """In the place of a coordinator."""

    def __init__(self, heard: asyncio.Queue[Any]) -> None:
        self.heard = heard

    def receive(self, message: Any, sender: Any) -> None:
        self.heard.put_nowait(message)


class Leader:
    """A coordinator that leads in an epoch, or believes so."""

    def __init__(self, system: ActorSystem, epoch: int) -> None:
        self.heard: asyncio.Queue[Any] = asyncio.Queue()
        self.epoch = epoch
        self.ref = system.spawn(Listener, self.heard)
        self.worker: ActorRef[Any] = system.ref("holon://test/user/worker")

    async def enlist(self) -> None:
        self.worker.tell(Enlist(self.epoch), self.ref)
        assert isinstance(await self.heard.get(), WorkerReady)

    def run(self, value: int) -> None:
        piece = InputPiece(pack([value]), 0, 1)
        self.worker.tell(RunBatch(self.epoch, 1, "held", None, 0, 1, [piece]), self.ref)

    async def result(self) -> Any:
        answer = await self.heard.get()
        return unpack(answer.results) if isinstance(answer, BatchDone) else answer


class Held:
    """A flow whose calls wait for leave."""

    def __init__(self) -> None:
        self.begun: asyncio.Queue[int] = asyncio.Queue()
        self.leave = asyncio.Event()
        self.cancelled: list[int] = []

    async def __call__(self, x: int) -> int:
        self.begun.put_nowait(x)
        try:
            await self.leave.wait()
        except asyncio.CancelledError:
            self.cancelled.append(x)
            raise
        return x


@pytest.fixture
async def held() -> Held:
    return Held()


@pytest.fixture
async def system(held: Held) -> AsyncIterator[ActorSystem]:
    async def call(x: int) -> int:
        return await held(x)

    async with (
        ActorSystem("test", attach=False) as system,
        Worker(flows={"held": flow(call)}, system=system, max_concurrency=2),
    ):
        yield system


async def test_work_of_a_coordinator_ends_when_another_one_leads(
    system: ActorSystem, held: Held
) -> None:
    old, new = Leader(system, 3), Leader(system, 4)
    await old.enlist()
    old.run(1)
    assert await held.begun.get() == 1
    await new.enlist()
    new.run(2)
    assert await held.begun.get() == 2
    assert held.cancelled == [1]
    old.run(3)
    assert await old.result() == BatchRefused(1, "another coordinator is the leader", 1.0)
    held.leave.set()
    assert await new.result() == [2]


async def test_epochs_of_coordinators_that_are_gone_do_not_count(
    system: ActorSystem, held: Held
) -> None:
    held.leave.set()
    before = Leader(system, 9)
    await before.enlist()
    before.ref.stop()
    await before.ref.wait_stopped()
    after = Leader(system, 1)
    await after.enlist()
    after.run(5)
    assert await after.result() == [5]
