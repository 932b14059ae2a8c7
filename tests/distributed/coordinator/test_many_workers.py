"""A worker comes and goes at the same cost in a cluster of any size.

Otherwise the workers that dial a restarted coordinator keep it too slow to accept any of them.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from holon_actors import ActorSystem, Coordinator, Worker, flow
from holon_actors.testing import Simulation
from tests.support.line_counts import LineCount
from tests.support.virtual_time import run_virtual

pytestmark = pytest.mark.slow

COORDINATOR = ("holon_actors.distributed.coordinator", "holon_actors.distributed.scheduling")
LINKS = ("holon_actors.actors.remote", "holon_actors.actors.kernel.ref")
QUIET = {"heartbeat": 600}  # No ping falls into a measurement.


@flow
async def wait(seconds: float) -> None:
    await asyncio.sleep(seconds)


@flow(requires="gpu")
async def wait_on_gpu(seconds: float) -> None:
    await asyncio.sleep(seconds)


async def count_visit(address, *packages):
    """Return the lines for one worker that joins and leaves. Like most, it does not listen."""
    with LineCount(*packages) as count:
        async with Worker(flows=[wait], join=address, name="visitor", **QUIET):
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.01)
    return count.lines


def test_a_visit_walks_no_links_and_leaves_no_entry():
    async def count_beside(worker_count):
        async with AsyncExitStack() as stack:
            system = ActorSystem("center", bind="inproc://center", **QUIET)
            await stack.enter_async_context(system)
            cluster = await stack.enter_async_context(Coordinator(system=system))
            for number in range(worker_count):
                worker = Worker(flows=[wait], join=cluster.endpoint, name=f"w{number}", **QUIET)
                await stack.enter_async_context(worker)
            await asyncio.sleep(1)
            lines = await count_visit(cluster.endpoint, *LINKS)
            node = system._remote
            assert not node.incoming_handshakes
            for table in (node._by_channel, node._links, node._links._by_advertised):
                assert len(table) == worker_count
            return lines

    beside_few = run_virtual(count_beside(2))
    assert run_virtual(count_beside(42)) < beside_few + 40


def test_a_visit_walks_no_jobs():
    async def count_beside(job_count):
        async with Coordinator(bind="inproc://center", **QUIET) as cluster:
            jobs = [await cluster.submit(wait_on_gpu, 0) for _ in range(job_count)]
            lines = await count_visit(cluster.endpoint, *COORDINATOR)
            for job in jobs:
                await cluster.cancel(job.id)
            return lines

    beside_few = run_virtual(count_beside(2))
    assert run_virtual(count_beside(102)) < beside_few + 100


@pytest.mark.parametrize("task", [wait, wait_on_gpu], ids=["stragglers", "labels"])
def test_a_tick_costs_no_more_for_each_worker_of_a_larger_cluster(task):
    async def count_for_each(sim, worker_count):
        async with Coordinator(system=sim.node("center", **QUIET)) as cluster:
            for number in range(worker_count):
                worker = Worker(
                    flows=[wait, wait_on_gpu],
                    join="sim://center",
                    labels=["gpu"] if number % 2 else [],
                    max_concurrency=4,
                    system=sim.node(f"w{number}", **QUIET),
                )
                await worker.start()
            await asyncio.sleep(1)
            job = await cluster.submit(task, [0.05] + [1e4] * (2 * worker_count), each=True)
            await asyncio.sleep(2)
            with LineCount(*COORDINATOR) as count:
                await asyncio.sleep(0.4)
            await cluster.cancel(job.id)
            return count.lines / worker_count

    in_small = Simulation(strategy="fifo").run(lambda sim: count_for_each(sim, 4))
    assert 0 < Simulation(strategy="fifo").run(lambda sim: count_for_each(sim, 24)) <= in_small
