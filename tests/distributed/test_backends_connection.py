"""How a coordinator gets along with a cluster that is lost, changes, or is not there at all."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from holon_actors import ConfigError, MissingExtra, OutcomeUnknown, UnpicklableFlow, flow
from holon_actors.cli.main import cli
from holon_actors.distributed import Coordinator, NoWorkers, PoisonTask
from holon_actors.distributed.backends import choice
from holon_actors.distributed.backends.cluster import (
    Capacity,
    Labels,
    NotStarted,
    Outcome,
    Status,
    Task,
    WorkerDied,
)
from holon_actors.distributed.backends.flow_code import load_flow
from holon_actors.distributed.coordinator import coordinator as coordinator_module
from holon_actors.distributed.messages import BatchDone
from holon_actors.distributed.packed import Packed, pack, unpack
from holon_actors.testing import Simulation

Use = Callable[[Coordinator], Awaitable[None]]


@flow
def square(x: int) -> int:
    return x * x


@flow
def length(data: bytes) -> int:
    return len(data)


@flow(requires="gpu")
def train(x: int) -> int:
    return x


class FakeCluster:
    """Runs batches on the spot, each in a tenth of a second."""

    url = "dask://fake"

    def __init__(self) -> None:
        self.workers = {"w1": Capacity(1), "w2": Capacity(1)}
        self.is_away = False
        self.batch_s = 0.1
        self.puts: list[Packed] = []
        self.ran: list[Task] = []
        self.in_flight = 0
        self.requested: Mapping[Labels, int] = {}
        self.errors: list[Exception] = []  # of the next batches

    async def connect(self) -> None:
        if self.is_away:
            raise ConnectionError("nobody answers")

    async def poll(self) -> Mapping[str, Capacity]:
        await self.connect()
        return dict(self.workers)

    async def request(self, slots: Mapping[Labels, int]) -> None:
        self.requested = slots

    async def put(self, value: Packed) -> Packed:
        self.puts.append(value)
        return value

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        self.ran.append(task)
        if self.errors:
            raise self.errors.pop()
        self.in_flight += 1
        try:
            await asyncio.sleep(self.batch_s)
        finally:
            self.in_flight -= 1
        batch, (code, _, *values) = task.batch, task.values
        served, results = load_flow(code).flow, []
        for piece, value in zip(batch.input, values, strict=True):
            results += [served.apply(item) for item in unpack(value)[piece.first : piece.last]]
        done = BatchDone(batch.lease, batch.start, batch.stop, pack(results), None, self.batch_s)
        return Outcome([done], worker=task.worker or "w1")

    async def close(self) -> None: ...


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    cluster = FakeCluster()
    monkeypatch.setattr(coordinator_module, "_choose_backend", lambda _: cluster)
    return cluster


def run(use: Use) -> None:
    async def scenario(sim: Simulation) -> None:
        system: Any = sim.node("client")
        async with Coordinator(backend="dask://fake", system=system) as coordinator:
            await use(coordinator)

    Simulation(1).run(scenario)


def test_jobs_go_on_when_a_lost_cluster_is_back(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        async with aclosing(coordinator.map(square, range(50))) as results:
            found = [await anext(results)]
            cluster.is_away = True
            await asyncio.sleep(5.0)
            ran = len(cluster.ran)
            await asyncio.sleep(5.0)
            assert len(cluster.ran) == ran
            cluster.is_away = False
            found += [result async for result in results]
        assert found == [x * x for x in range(50)]

    run(use)


def test_the_error_says_why_there_are_no_workers(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        cluster.is_away = True
        await asyncio.sleep(1.0)
        with pytest.raises(NoWorkers, match="dask://fake: ConnectionError: nobody answers"):
            await coordinator.execute(square, 3)

    run(use)


async def squares(coordinator: Coordinator, count: int, **options: Any) -> list[int]:
    async with aclosing(coordinator.map(square, range(count), **options)) as results:
        return [result async for result in results]


def test_the_batches_in_flight_follow_the_size_of_the_cluster(cluster: FakeCluster) -> None:
    cluster.batch_s = 1.0

    async def use(coordinator: Coordinator) -> None:
        async with asyncio.TaskGroup() as tasks:
            found = tasks.create_task(squares(coordinator, 100))
            for slots in (5, 1, 3):
                cluster.workers = {"w": Capacity(slots)}
                await asyncio.sleep(4.25)
                assert cluster.in_flight == slots
        assert found.result() == [x * x for x in range(100)]
        assert {task.worker for task in cluster.ran} == {None}

    run(use)


def test_an_autoscaler_sees_the_backlog_and_its_end(cluster: FakeCluster) -> None:
    cluster.workers, cluster.batch_s = {}, 2.0

    async def use(coordinator: Coordinator) -> None:
        jobs = [await coordinator.submit(square, x) for x in range(40)]
        await asyncio.sleep(1.25)
        assert cluster.requested == {frozenset(): 4}
        cluster.workers = {"w": Capacity(4)}
        await asyncio.sleep(3.0)
        assert cluster.requested[frozenset()] > 4
        assert [await job for job in jobs] == [x * x for x in range(40)]
        await asyncio.sleep(1.0)
        assert cluster.requested == {}

    run(use)


def test_a_missing_label_is_requested_and_named(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        with pytest.raises(NoWorkers, match="gpu"):
            await coordinator.execute(train, 1)
        job = await coordinator.submit(train, 2, wait_for_workers=600)
        await asyncio.sleep(100.0)
        assert cluster.requested == {frozenset({"gpu"}): 1}
        cluster.workers["w3"] = Capacity(4, {"gpu": 1})
        assert await job == 2
        assert [task.labels for task in cluster.ran] == [{"gpu"}]

    run(use)


def test_batches_that_wait_for_the_worker_of_their_key_hold_up_no_others(
    cluster: FakeCluster,
) -> None:
    cluster.batch_s = 10.0

    async def use(coordinator: Coordinator) -> None:
        keyed = [await coordinator.submit(square, x, hash_key="ada") for x in range(8)]
        await asyncio.sleep(1.0)
        assert cluster.in_flight == 1
        assert await coordinator.execute(square, 3, timeout=12) == 9
        assert [await job for job in keyed] == [x * x for x in range(8)]
        assert len({task.worker for task in cluster.ran if task.batch.hash_key}) == 1

    run(use)


def test_only_a_batch_that_has_started_counts_as_a_death(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        once = flow(lambda x: x, name="once", idempotent=False)
        cluster.errors = [NotStarted("paused")] * 10
        assert await coordinator.execute(once, 3) == 3
        cluster.errors = [WorkerDied("killed")]
        with pytest.raises(OutcomeUnknown):
            await coordinator.execute(once, 3)
        cluster.errors = [WorkerDied("killed")] * 3
        with pytest.raises(PoisonTask):
            await coordinator.execute(square, 3)

    run(use)


def test_a_large_value_is_put_into_the_cluster_once(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        data = [bytes(2**20)] * 3
        async with aclosing(coordinator.map(length, data)) as results:
            assert [result async for result in results] == [2**20] * 3
        assert len({id(value) for value in cluster.puts}) == len(cluster.puts)

    run(use)


def test_a_cluster_that_does_not_answer_is_named(cluster: FakeCluster) -> None:
    cluster.is_away = True
    with pytest.raises(NoWorkers, match="dask://fake: ConnectionError: nobody answers"):
        run(lambda _: asyncio.sleep(0))


def test_code_that_cannot_travel_is_refused_at_once(cluster: FakeCluster) -> None:
    lock = threading.Lock()

    async def use(coordinator: Coordinator) -> None:
        with pytest.raises(UnpicklableFlow, match="lock"):
            await coordinator.execute(lambda x: (lock, x), 1)
        with pytest.raises(ConfigError, match="'square': a backend has no flows by name"):
            await coordinator.execute("square", 1)

    run(use)


def test_the_command_runs_a_flow_on_a_cluster(cluster: FakeCluster) -> None:
    flows = Path(__file__).with_name("cluster_flows.py")
    on = *("run", f"{flows}:square", "--input", "12"), *("--on", "dask://fake")
    assert CliRunner().invoke(cli, on).stdout == "144\n"
    assert cluster.ran


@pytest.mark.parametrize(
    "other", [{"workers": ["tcp://127.0.0.1:1"]}, {"bind": "tcp://127.0.0.1:0"}]
)
def test_a_backend_excludes_workers(other: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match=r"backend=.*workers="):
        Coordinator(backend="ray://auto", **other)


@pytest.mark.parametrize("url", ["", "dask", "dask://", "tcp://127.0.0.1:1"])
def test_an_address_of_no_cluster_is_refused(url: str) -> None:
    with pytest.raises(ConfigError, match="'ray://auto'"):
        Coordinator(backend=url)


@pytest.mark.parametrize("kind", ["dask", "ray"])
def test_a_missing_package_is_named(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(choice, "find_spec", lambda _: None)
    with pytest.raises(MissingExtra, match=rf'pip install "holon-actors\[{kind}\]"'):
        Coordinator(backend=f"{kind}://auto")
