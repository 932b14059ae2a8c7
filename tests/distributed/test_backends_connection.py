"""How a coordinator gets along with a cluster that is lost, changes, or is not there at all."""

from __future__ import annotations

import asyncio
import pickle
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from holon_actors import ConfigError, MissingExtra, UnpicklableFlow, flow
from holon_actors.cli.input.loading import load_one
from holon_actors.cli.main import cli
from holon_actors.distributed import Coordinator, NoWorkers
from holon_actors.distributed.backends import choice
from holon_actors.distributed.backends.batch_task import Answers
from holon_actors.distributed.backends.flow_code import FlowCode, load_flow
from holon_actors.distributed.coordinator import coordinator as coordinator_module
from holon_actors.distributed.messages import BatchDone, RunBatch
from holon_actors.distributed.packed import Packed, pack, unpack
from holon_actors.testing import Simulation

Use = Callable[[Coordinator], Awaitable[None]]


@flow
def square(x: int) -> int:
    return x * x


@flow
def length(data: bytes) -> int:
    return len(data)


class FakeCluster:
    """Runs batches on the spot, each in a tenth of a second."""

    url = "dask://fake"

    def __init__(self) -> None:
        self.slots = {"w1": 1, "w2": 1}
        self.is_away = False
        self.puts: list[Packed] = []
        self.ran: list[str] = []  # the worker of each batch

    async def connect(self) -> None:
        if self.is_away:
            raise ConnectionError("nobody answers")

    async def workers(self) -> Mapping[str, int]:
        await self.connect()
        return dict(self.slots)

    async def put(self, value: Packed) -> Packed:
        self.puts.append(value)
        return value

    async def run(self, worker: str, batch: RunBatch, values: Sequence[Any]) -> Answers:
        self.ran.append(worker)
        await asyncio.sleep(0.1)
        served, results = load_flow(values[0]), []
        for piece, value in zip(batch.input, values[1:], strict=True):
            results += [served.apply(item) for item in unpack(value)[piece.first : piece.last]]
        return [BatchDone(batch.lease, batch.start, batch.stop, pack(results), None, 0.1)]

    async def close(self) -> None: ...


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    cluster = FakeCluster()
    monkeypatch.setattr(coordinator_module, "cluster_at", lambda _: cluster)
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


def test_a_worker_that_is_about_to_end_gets_nothing_more(cluster: FakeCluster) -> None:
    async def use(coordinator: Coordinator) -> None:
        async with aclosing(coordinator.map(square, range(100))) as results:
            found = [await anext(results)]
            cluster.slots = {"w1": 0, "w2": 1, "w3": 1}
            await asyncio.sleep(1.0)
            cluster.ran.clear()
            found += [result async for result in results]
        assert found == [x * x for x in range(100)]
        assert set(cluster.ran) == {"w2", "w3"}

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


@pytest.mark.system
def test_a_flow_file_is_sent_along(tmp_path: Path) -> None:
    file = tmp_path / "prices.py"
    file.write_text("from holon_actors import flow\n\n@flow\ndef double(x): return 2 * x\n")
    code = pickle.dumps(FlowCode.of(load_one(f"{file}:double")).packed)
    file.unlink()
    program = (
        "import pickle, sys; from holon_actors.distributed.backends.flow_code import load_flow;"
        "print(load_flow(pickle.load(sys.stdin.buffer))(21))"
    )
    run = subprocess.run(
        [sys.executable, "-c", program], input=code, capture_output=True, check=False
    )
    assert run.stdout == b"42\n", run.stderr.decode()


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
