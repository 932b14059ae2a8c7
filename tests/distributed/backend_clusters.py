"""Clusters that run the conformance suite of backends."""

from __future__ import annotations

import asyncio
import os
import secrets
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from importlib.util import find_spec
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import pytest

from holon_actors.distributed import Coordinator
from holon_actors.distributed.backends.batch_task import run_batch
from holon_actors.distributed.backends.cluster import (
    Capacity,
    Labels,
    Outcome,
    Status,
    Task,
    WorkerDied,
)
from holon_actors.distributed.coordinator import coordinator as coordinator_module
from holon_actors.distributed.packed import Packed
from tests.distributed.foreign_cluster import LOOPBACK
from tests.distributed.processes import Started
from tests.mesh.processes import REPOSITORY

__all__ = ["CLUSTERS", "Own"]

# Ray would put a token into the cluster's own home directory, where clients do not find it. One for
# the whole process, as a client reads its token only once.
RAY_TOKEN = {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": secrets.token_hex(32)}
SLOTS = 2
FLOWS = Path(__file__).with_name("backend_flows.py")


class PoolCluster:
    """The smallest cluster: each worker is a process pool with one process."""

    url = "pool://"

    def __init__(self) -> None:
        self._pools: dict[str, ProcessPoolExecutor] = {}
        self._busy: Counter[str] = Counter(p1=0, p2=0)

    async def connect(self) -> None: ...

    async def poll(self) -> Mapping[str, Capacity]:
        return dict.fromkeys(self._busy, Capacity(1))

    async def request(self, slots: Mapping[Labels, int]) -> None: ...

    async def put(self, value: Packed) -> Packed:
        return value

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        worker = task.worker or min(self._busy, key=self._busy.__getitem__)
        pool = self._pools.get(worker)
        if pool is None:
            pool = self._pools[worker] = ProcessPoolExecutor(1, get_context("spawn"))
        self._busy[worker] += 1
        try:
            return await asyncio.wrap_future(pool.submit(run_batch, task.batch, *task.values))
        except asyncio.CancelledError:
            self._end(worker)
            raise
        except BrokenProcessPool as error:
            self._end(worker)
            raise WorkerDied from error
        finally:
            self._busy[worker] -= 1

    async def close(self) -> None:
        """The pools are for the next coordinator, too."""

    def _end(self, worker: str) -> None:
        pool = self._pools.pop(worker, None)
        if pool is not None:
            for process in list((pool._processes or {}).values()):
                process.kill()  # it may run a flow that never ends
            pool.shutdown()

    def end(self) -> None:
        for worker in list(self._pools):
            self._end(worker)


class Pool:
    """Runs everywhere, and needs nothing."""

    def __init__(self) -> None:
        self.cluster = PoolCluster()

    def coordinator(self, patch: pytest.MonkeyPatch) -> Coordinator:
        patch.setattr(coordinator_module, "_choose_backend", lambda _: self.cluster)
        return Coordinator(backend=self.cluster.url)

    def end(self) -> None:
        self.cluster.end()


class Foreign:
    """A real Dask or Ray cluster in processes of its own."""

    def __init__(self, kind: str) -> None:
        package = {"dask": "distributed", "ray": "ray"}[kind]
        if find_spec(package) is None:
            if os.environ.get("HOLON_REQUIRE_SERVICES") == "1":
                pytest.fail(f"{package} is not installed")
            pytest.skip(f"{package} is not installed")
        self.kind = kind
        self.process = subprocess.Popen(
            [sys.executable, "-m", "tests.distributed.foreign_cluster", kind],
            cwd=REPOSITORY,
            env=os.environ
            | RAY_TOKEN
            | {"PYTHONPATH": f"{REPOSITORY}:{REPOSITORY / 'transports'}"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        self.address, *self.client_address = self.process.stdout.readline().split()
        self.url = f"dask://{self.address}" if kind == "dask" else "ray://auto"
        self.environment = {**LOOPBACK, **RAY_TOKEN, "RAY_ADDRESS": self.address}

    def coordinator(self, patch: pytest.MonkeyPatch) -> Coordinator:
        for name, value in self.environment.items():
            patch.setenv(name, value)
        return Coordinator(backend=self.url)

    def end(self) -> None:
        self.process.communicate()


class Own:
    """Workers of Holon."""

    def __init__(self) -> None:
        self.workers: list[Started] = []

    def coordinator(self, _: pytest.MonkeyPatch) -> Coordinator:
        """Workers that died are replaced."""
        alive = [worker for worker in self.workers if worker.process.poll() is None]
        start = *("worker", str(FLOWS)), *("--bind", "tcp://127.0.0.1:0", "--concurrency", "1")
        self.workers = alive + [Started(*start) for _ in range(SLOTS - len(alive))]
        return Coordinator([worker.said["address"] for worker in self.workers])

    def end(self) -> None:
        for worker in self.workers:
            worker.end()


CLUSTERS: dict[str, Callable[[], Any]] = {
    "own": Own,
    "pool": Pool,
    "dask": lambda: Foreign("dask"),
    "ray": lambda: Foreign("ray"),
}
