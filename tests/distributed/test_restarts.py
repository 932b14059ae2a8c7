"""Workers that are replaced while jobs run: `holon worker --max-tasks`, `holon cluster restart`."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path
from typing import Any

import pytest

from holon_actors.distributed import Coordinator, CoordinatorClient
from tests.distributed.processes import Started
from tests.mesh.processes import holon
from tests.support import web
from tests.support.waiting import until

pytestmark = pytest.mark.system

FLOWS = """
import logging, os, pathlib
from holon_actors import flow

print("a flow file may print") if os.environ.get("NOISY") else None
VERSION = {version}
leaked = []

def note(name):
    with open(pathlib.Path(__file__).with_name("ran"), "a") as file:
        print(name, file=file)

@flow(idempotent=False)
def leak(x: int) -> list[int]:
    logging.getLogger("app").info("leaking %d", x)
    note(x)
    leaked.append(x)
    return [VERSION, len(leaked), os.getpid()]

@flow
def large(size: int) -> bytes:
    note("large")
    return bytes(size)

@flow(idempotent=False)
def wait(fifo: str) -> int:
    note("wait")
    pathlib.Path(fifo).read_text()
    return VERSION

@flow(isolation="process", requires="gpu")
def isolated(_: int) -> int:
    return VERSION
"""


def write_flows(directory: Path, version: object) -> str:
    (directory / "ran").touch()
    (directory / "versions.py").write_text(FLOWS.format(version=version))
    return str(directory / "versions.py")


def ran(directory: Path) -> list[str]:
    return (directory / "ran").read_text().split()


async def test_a_worker_with_threads_restarts_itself_with_its_address_code_and_results(
    tmp_path: Path,
) -> None:
    options = "--bind tcp://127.0.0.1:0 --health 0 --isolation thread --max-tasks 6 --heartbeat 30s"
    worker = await asyncio.to_thread(Started, "worker", write_flows(tmp_path, 1), *options.split())
    try:
        assert worker.said["lacks_labels"] == {"isolated": ["gpu"]}
        write_flows(tmp_path, "not Python at all")
        async with Coordinator([worker.said["address"]], heartbeat=30.0) as coordinator:
            kept = await coordinator.submit("large", 1_000_000)
            logged = await coordinator.submit("leak", -1)
            await logged
            results: list[Any] = [each async for each in coordinator.map("leak", range(8))]
            assert await kept == bytes(1_000_000)
            assert [line.text for line in (await coordinator.describe(logged.id)).log] == [
                "leaking -1"
            ]
        assert {(version, pid) for version, _, pid in results} == {(1, worker.process.pid)}
        assert sorted(leaked for _, leaked, _ in results) == [1, 2, 2, 3, 3, 4, 4, 5]
        assert sorted(ran(tmp_path)) == ["-1", *"01234567", "large"]
        assert (await asyncio.to_thread(web.get, f"{worker.said['health']}/healthz"))[0] in (
            200,
            503,
        )
    finally:
        code, errors = await asyncio.to_thread(worker.end)
    assert code == 0
    assert "leaking" not in errors


async def states() -> dict[str, str]:
    code, out, _ = await holon("cluster", "status", "--json")
    assert code == 0
    return {each["process"]: each["state"] for each in json.loads(out)["processes"]}


@pytest.mark.full
async def test_a_cluster_loads_new_code_while_a_task_runs_and_survives_broken_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("NOISY", "1")
    os.mkfifo(fifo := tmp_path / "go")
    options = ("--workers=1", "--concurrency=2", "--label=gpu", "--max-tasks=1", "--json")
    code, out, errors = await holon("cluster", "up", write_flows(tmp_path, 1), *options)
    assert code == 0, errors
    try:
        async with CoordinatorClient([json.loads(out.splitlines()[-1])["address"]]) as client:
            running = await client.submit("wait", str(fifo))
            await until(lambda: ran(tmp_path))

            write_flows(tmp_path, "missing_name")
            code, _, errors = await holon("cluster", "restart")
            assert code == 1
            assert "missing_name" in errors
            assert "the old workers keep running" in errors
            assert await client.execute("isolated", 0) == 1  # in a process that starts now

            write_flows(tmp_path, 2)
            code, out, _ = await holon("cluster", "restart", "--json")
            assert (code, json.loads(out)["draining"]) == (0, ["worker-1"])
            assert await client.execute("isolated", 0) == 2
            found = await states()
            assert found == {
                "coordinator": "running",
                "worker-1": "draining",
                "worker-3": "running",
            }
            await asyncio.to_thread(fifo.write_text, "")
            assert await running == 1
    finally:
        code, _, _ = await holon("cluster", "down")
    assert (code, ran(tmp_path)) == (0, ["wait"])
