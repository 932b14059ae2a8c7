"""Coordinators and workers are killed, stopped for a while and restarted one after the other, while
clients run jobs. Each result is there once and right, nothing hangs, and no process is left.

`make soak` does it for two minutes, with 100,000 tasks and more.
"""

from __future__ import annotations

import asyncio
import random
import signal
import time
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from holon_actors.distributed import CoordinatorClient
from tests.soak.cluster_node import COORDINATORS, HEARTBEAT_S, WORKERS, addresses, square, total
from tests.support.forked_nodes import ForkedNodes, forked_nodes
from tests.support.soak import SOAK
from tests.support.waiting import until

TASKS = 100_000 if SOAK else 5_000
SECONDS = 120 if SOAK else 0
STOPPED_S = 5.0 if SOAK else 2.5 * HEARTBEAT_S  # others take a node for lost by then
PATIENCE_S = 120
MANNERS = ["kill", "stop", "restart"]


class Cluster:
    """Three coordinators and four workers, each in a process."""

    def __init__(self, nodes: ForkedNodes, folder: Path) -> None:
        self.nodes = nodes
        self.folder = folder
        self.faults = 0

    async def start(self, name: str) -> None:
        sign = self.folder / f"{name}.up"
        sign.unlink(missing_ok=True)
        await self.nodes.start(name, self.folder)
        await until(sign.exists)

    async def hurt(self, name: str, manner: str) -> None:
        """Let something happen to a node. Returns when it is back."""
        if manner == "stop":
            self.nodes.signal(name, signal.SIGSTOP)
            await asyncio.sleep(STOPPED_S)
            self.nodes.signal(name, signal.SIGCONT)
        else:
            self.nodes.signal(name, signal.SIGKILL if manner == "kill" else signal.SIGTERM)
            await self.nodes.gone(name)
            await self.start(name)
        self.faults += 1

    async def torment(self, seed: int) -> None:
        """Let each manner of fault happen to either kind of node, and go on for `SECONDS`."""
        rng = random.Random(seed)
        ends_at = time.monotonic() + SECONDS
        while True:
            for manner in rng.sample(MANNERS, len(MANNERS)):
                await self.hurt(rng.choice(COORDINATORS), manner)
                await self.hurt(rng.choice(WORKERS), manner)
            if time.monotonic() >= ends_at:
                return


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with forked_nodes(Path(__file__).with_name("cluster_node.py")) as nodes:
        cluster = Cluster(nodes, tmp_path)
        await asyncio.gather(*(cluster.start(name) for name in COORDINATORS + WORKERS))
        yield cluster


async def use(client: CoordinatorClient, torment: asyncio.Task[None]) -> int:
    """Run jobs until the faults have ended, and one after that. Returns the number of tasks."""
    done, is_last = 0, False
    while not is_last:
        is_last = torment.done()
        async with asyncio.timeout(PATIENCE_S):
            job = await client.submit(total, list(range(TASKS)), partition="data", reduce=sum)
            async with aclosing(client.map(square, range(TASKS))) as results:
                assert [result async for result in results] == [x * x for x in range(TASKS)]
            assert await job == sum(range(TASKS))
        done += 2 * TASKS
    return done


@pytest.mark.full
@pytest.mark.timeout(300 + 4 * SECONDS)
async def test_each_result_is_there_once_while_processes_die(cluster: Cluster) -> None:
    seed = random.randrange(1_000) if SOAK else 1
    async with CoordinatorClient(addresses(cluster.folder), heartbeat=HEARTBEAT_S) as client:
        async with asyncio.TaskGroup() as tasks:
            torment = tasks.create_task(cluster.torment(seed))
            using = tasks.create_task(use(client, torment))
        assert using.result() >= 2 * TASKS
        assert cluster.faults >= 2 * len(MANNERS)
    for name in list(cluster.nodes.lives):
        cluster.nodes.signal(name, signal.SIGTERM)
        await cluster.nodes.gone(name)
    assert cluster.nodes.processes == []
