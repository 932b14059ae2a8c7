"""Jobs over seeds of the simulation, while nodes crash, pause, are restarted, are cut off and lose
messages, and a coordinator loses its disk.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Any

import pytest

from holon_actors import ActorSystem, Engine, OutcomeUnknown, flow
from holon_actors.distributed import (
    Consensus,
    Coordinator,
    CoordinatorClient,
    JobCancelled,
    SchedulingSettings,
    Worker,
)
from holon_actors.distributed.client.api import JobApi
from holon_actors.distributed.consensus import LogLost, RaftSettings
from holon_actors.distributed.coordinator import job_runner
from holon_actors.distributed.coordinator.job_table import JobTable
from holon_actors.distributed.scheduling import Spans
from holon_actors.testing import FaultPlan, Simulation, eventually, explore
from tests.support.soak import SOAK, runs

RUNS = runs(20, quick=1)
WORKERS = ["w1", "w2", "w3"]
COORDINATORS = ["c1", "c2", "c3"]
URLS = [f"sim://{name}?peer={name}" for name in COORDINATORS]
ITEMS = 40 if SOAK else 16
# Chance ends many workers here, and no task is to blame.
SETTINGS = SchedulingSettings(poison_threshold=1_000)
FAULTS = FaultPlan.swarm(
    loss=0.1,
    crash_every_s=3.0,
    pause_every_s=3.0,
    busy_every_s=3.0,
    partition_every_s=3.0,
    reset_every_s=2.0,
)


@flow
async def double(x: int) -> int:
    await asyncio.sleep(0.2)
    return 2 * x


@flow
async def total(data: list[int]) -> int:
    await asyncio.sleep(0.2 * len(data))
    return sum(data)


@flow
async def uneven(data: list[int]) -> list[int]:
    """Some calls take much longer than others, so that other workers get copies of them."""
    calls[data[0]] += 1
    is_slow = data[-1] % 200 == 199 and calls[data[0]] % 3 != 0
    await asyncio.sleep(0.002 * len(data) + 4.0 * is_slow)
    return data


@flow
async def reverse(data: bytes) -> bytes:
    await asyncio.sleep(2)
    return data[::-1]


calls: Counter[int] = Counter()
paid: Counter[int] = Counter()


@flow(idempotent=False)
async def pay(cents: int) -> int:
    paid[cents] += 1
    await asyncio.sleep(0.5)
    return cents


@flow
async def erratic(x: int) -> int:
    """Mostly takes no time, so that its tasks are sent ahead in batches, and then given back."""
    paid[x] += 1
    await asyncio.sleep(1.5 * (x % 37 == 36))
    if x == 150:
        raise ValueError("a bad item")
    return x


erratic_once = flow(erratic, name="erratic_once", idempotent=False)


def worker_of(system: ActorSystem) -> Worker:
    return Worker(
        flows=[double, total, pay, uneven, erratic, erratic_once, reverse],
        max_concurrency=2,
        engine=Engine(max_concurrency=2, system=system),
        name=system.name,
        system=system,
    )


async def work(system: ActorSystem) -> None:
    await worker_of(system).start()


async def use(client: JobApi) -> None:
    async with aclosing(client.map(double, range(ITEMS))) as results:
        assert [result async for result in results] == [2 * x for x in range(ITEMS)]


async def submit(client: JobApi, id: str) -> None:  # noqa: A002
    data = list(range(ITEMS))
    job = await client.submit(total, data, id=id, partition="data", reduce=sum)
    assert await job == sum(data)


async def within_reason(sim: Simulation, *uses: Coroutine[Any, Any, None]) -> None:
    """Let the faults end after some time. Then everything is done soon."""
    async with asyncio.timeout(120), asyncio.TaskGroup() as faults:
        ending = faults.create_task(end_faults(sim))
        await asyncio.gather(*uses)
        ending.cancel()
    await sim.calm()


async def end_faults(sim: Simulation) -> None:
    await asyncio.sleep(20 if SOAK else 6)
    await sim.calm()


async def losing_workers(sim: Simulation) -> None:
    for name in WORKERS:
        sim.node(name, start=work)
    system: Any = sim.node("client")
    workers = [f"sim://{name}" for name in WORKERS]
    async with Coordinator(workers, settings=SETTINGS, system=system) as coordinator:
        await within_reason(sim, use(coordinator), submit(coordinator, "a"))


class Cluster:
    """Three coordinators and three workers."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.tables: dict[str, Callable[[], JobTable]] = {}
        self.lost: set[str] = set()
        self.signals: dict[str, asyncio.Event] = {}  # that end nodes as SIGTERM does
        for name in WORKERS:
            sim.node(name, start=lambda system: self.run(system.name, worker_of(system)))
        for name in COORDINATORS:
            sim.node(name, start=self.coordinate)

    async def run(self, name: str, server: Coordinator | Worker) -> None:
        signal = self.signals[name] = asyncio.Event()
        await server.start()
        await signal.wait()
        await server.drain(0.5)
        await server.stop()
        self.sim.crash(name)

    async def restart_in_turn(self) -> None:
        """End one node after the other in an orderly way, and start it again."""
        for name in self.sim.rng.sample(COORDINATORS + WORKERS, 6 if SOAK else 3):
            await asyncio.sleep(self.sim.draw("until a node is ended", 1_000) / 1_000)
            self.signals[name].set()
            await asyncio.sleep(1.5)
            self.sim.restart(name)

    def coordinate(self, system: ActorSystem) -> Any:
        name = system.name
        disk = self.sim.disk(f"another of {name}" if name in self.lost else name)
        if name in self.lost:
            disk.crash()  # which a node's own disk does with it
        settings = RaftSettings(tick_s=0.1)
        consensus = Consensus(members=URLS, disk=disk.reopen(), settings=settings)
        return self.begin(name, consensus, system)

    async def begin(self, name: str, consensus: Consensus, system: ActorSystem) -> None:
        workers = [f"sim://{name}" for name in WORKERS]
        coordinator = Coordinator(workers, consensus=consensus, settings=SETTINGS, system=system)
        self.tables[name] = lambda: coordinator._store.table
        try:
            await self.run(name, coordinator)
        except LogLost:
            assert name in self.lost

    async def lose_disk(self) -> None:
        """Let a coordinator begin again without its disk: it has to stay out."""
        await asyncio.sleep(self.sim.draw("until a disk is lost", 20 if SOAK else 6))
        name = COORDINATORS[self.sim.draw("whose disk", 3)]
        if self.sim.nodes[name] != "crashed":
            self.sim.crash(name)
        self.lost.add(name)
        await asyncio.sleep(1.0)
        if self.sim.nodes[name] == "crashed":
            self.sim.restart(name)

    def check(self, id: str) -> bool:  # noqa: A002
        """Return whether all coordinators know that a job is done, each task of it once."""
        for name in COORDINATORS:
            job = self.tables[name]().jobs.get(id)
            if name in self.lost:
                continue
            if job is None or job.status == "running":
                return False
            spans = [span for results in job.results for span in results.fresh]
            assert Spans(spans).count == sum(stop - start for start, stop in spans) == ITEMS
            assert job.status == "done"
        return True


async def losing_coordinators(sim: Simulation) -> None:
    cluster = Cluster(sim)
    async with (
        CoordinatorClient(URLS, system=sim.node("client")) as client,
        CoordinatorClient(URLS, system=sim.node("other")) as other,
    ):
        uses = [use(client), submit(client, "a"), submit(other, "b")]
        if sim.draw("lose a disk", 2):
            uses.append(cluster.lose_disk())
        await within_reason(sim, *uses)
        assert await other.job("a", reduce=sum) == sum(range(ITEMS))
    await eventually(lambda: cluster.check("a") and cluster.check("b"), within=30)


async def on_slow_links(sim: Simulation) -> None:
    """Each value takes two seconds on each link, which is longer than all heartbeats allow."""
    sim.network.set_links(replace(sim.network.profile, bandwidth=100_000))
    Cluster(sim)
    values = [bytes([number]) + bytes(200_000) for number in range(4)]
    async with CoordinatorClient(URLS, system=sim.node("client")) as client:

        async def map_large_values() -> None:
            results = [result async for result in client.map(reverse, values)]
            assert results == [value[::-1] for value in values]

        async def submit_a_large_value() -> None:
            assert await (await client.submit(reverse, values[1])) == values[1][::-1]

        await within_reason(sim, map_large_values(), submit_a_large_value(), use(client))


async def restarting(sim: Simulation) -> None:
    calls.clear()
    cluster = Cluster(sim)
    data = list(range(600 if SOAK else 200))
    async with CoordinatorClient(URLS, system=sim.node("client")) as client:

        async def cut_unevenly() -> None:
            job = await client.submit(uneven, data, partition="data")
            assert await client.execute(uneven, data, partition="data") == data
            assert await job == data

        async def submit_one(x: int) -> None:
            await asyncio.sleep(
                sim.draw("until it is submitted", 12_000 if SOAK else 6_000) / 1_000
            )
            job = await client.submit(double, x)
            if x % 2:
                job.cancel()
            try:
                assert await job == 2 * x
            except JobCancelled:
                assert x % 2
            assert (await client.describe(job.id)).info.status == job.status

        await client.wait_reachable()
        uses = [cut_unevenly(), use(client), *map(submit_one, range(30 if SOAK else 8))]
        await within_reason(sim, cluster.restart_in_turn(), *uses)


async def paying(sim: Simulation) -> None:
    paid.clear()
    Cluster(sim)
    async with CoordinatorClient(URLS, system=sim.node("client")) as client:

        async def pay_once(cents: int) -> None:
            await asyncio.sleep(sim.draw("until it is paid", 8))
            try:
                if cents % 2:
                    assert await client.execute(pay, cents) == cents
                else:
                    assert await (await client.submit(pay, cents)) == cents
            except OutcomeUnknown:
                assert paid[cents] <= 1
            else:
                assert paid[cents] == 1

        await within_reason(sim, *map(pay_once, range(12)))
    assert max(paid.values()) == 1


async def giving_back(sim: Simulation) -> None:
    paid.clear()
    Cluster(sim)
    async with CoordinatorClient(URLS, system=sim.node("client")) as client:

        async def up_to_the_bad_item(key: str | None) -> None:
            results = client.map(erratic, range(200), hash_key=key)
            assert [await anext(results) for _ in range(150)] == list(range(150))
            with pytest.raises(ValueError, match="a bad item"):
                await anext(results)

        async def at_most_once() -> None:
            items = list(range(1_000, 1_200))
            with suppress(OutcomeUnknown):
                assert await (await client.submit(erratic_once, items, each=True)) == items
            assert max(paid[x] for x in items) <= 1

        async def tiny_jobs() -> None:
            await client.execute(erratic, 0)
            jobs = [await client.submit(erratic.retry(2), x) for x in range(30, 45)]
            assert await asyncio.gather(*jobs) == list(range(30, 45))

        maps = up_to_the_bad_item(None), up_to_the_bad_item("key")
        await within_reason(sim, *maps, at_most_once(), tiny_jobs())


@pytest.mark.slow
def test_results_that_stay_at_their_workers_are_there_once_too(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(job_runner, "KEEP_ABOVE", 0)
    explore(
        losing_coordinators, seeds=range(100, 100 + runs(10, quick=1)), faults=FAULTS, shrink_s=0.0
    )


@pytest.mark.matrix("losing_workers", "on_slow_links")
@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [losing_workers, losing_coordinators, restarting, paying, giving_back, on_slow_links],
)
def test_each_result_is_there_once_whatever_fails(scenario: Any) -> None:
    explore(scenario, seeds=RUNS, faults=FAULTS, shrink_s=0.0, check_determinism=SOAK > 0)


@pytest.mark.slow
def test_a_client_that_knows_one_coordinator_finds_the_one_that_leads() -> None:
    async def run(sim: Simulation) -> None:
        Cluster(sim)
        for url, name in zip(URLS, ("x", "y", "z"), strict=True):
            async with CoordinatorClient([url], system=sim.node(name)) as client:
                assert await client.execute(double, 2) == 4

    Simulation(1).run(run)
