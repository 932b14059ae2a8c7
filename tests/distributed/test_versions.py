"""Coordinators, workers, nodes and clients of neighbouring versions of Holon work together."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner

from holon_actors.cli.main import cli
from holon_actors.distributed import CoordinatorClient, KeyReused
from holon_actors.flows.loading import load_flow
from tests.distributed.processes import Started
from tests.mesh.processes import FLOWS as SERVED
from tests.support.last_release import THIS_VERSION, Release

pytestmark = pytest.mark.system

FLOWS = Path(__file__).with_name("cluster_flows.py")


@pytest.mark.matrix
@pytest.mark.parametrize("older", ["coordinator", "worker"])
def test_a_cluster_works_while_it_is_upgraded(older: str, previous_release: Release) -> None:
    def version(part: str) -> Release:
        return previous_release if part == older else THIS_VERSION

    async def use(address: str) -> None:
        async with CoordinatorClient([address]) as client:
            assert await client.execute("square", 7) == 49
            numbers = list(range(100))
            total = await client.execute("total", numbers, partition="numbers", reduce=sum)
            assert total == 4950
            assert [x async for x in client.map("square", range(1_000))] == [
                x * x for x in range(1_000)
            ]
            job = await client.submit("square", 12)
            assert await job == 144
            with pytest.raises(ValueError, match="no") as error:
                await client.execute("fail", "no")
            assert "on worker w1" in str(error.value.__notes__)

            for _ in range(2):
                assert await (await client.submit("square", 3, id="same")) == 9
            with pytest.raises(KeyReused):
                await client.submit("total", [3], id="same")
            failed = await client.submit("fail", "no")
            await asyncio.gather(failed, return_exceptions=True)
            assert [info.id for info in await client.jobs(1, status="done")] == ["same"]
            assert (await failed.cancel()).status == "failed"

    coordinator = Started(
        "coordinator", "--bind", "tcp://127.0.0.1:0", version=version("coordinator")
    )
    try:
        address = coordinator.said["address"]
        joining = ("--join", address, "--name", "w1")
        worker = Started("worker", str(FLOWS), *joining, version=version("worker"))
        try:
            asyncio.run(use(address))
        finally:
            assert worker.end()[0] == 0
    finally:
        assert coordinator.end()[0] == 0


MEETING = """
import asyncio, os, pathlib
from holon_actors import flow

@flow
async def meet(directory: str) -> int:
    '''Return only when both workers have a task.'''
    pathlib.Path(directory, str(os.getpid())).touch()
    while len(os.listdir(directory)) < 2:
        await asyncio.sleep(0.01)
    return os.getpid()
"""


def test_workers_of_both_releases_share_a_job_without_a_warning(
    previous_release: Release, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "meeting.py"
    file.write_text(MEETING)
    arrivals = tmp_path / "arrivals"
    arrivals.mkdir()

    async def list_processes(address: str) -> set[int]:
        async with CoordinatorClient([address]) as client, asyncio.timeout(120):
            return {pid async for pid in client.map(load_flow(str(file)), [str(arrivals)] * 8)}

    with ExitStack() as stack:
        coordinator = Started("coordinator", "--bind", "tcp://127.0.0.1:0")
        stack.callback(coordinator.end)
        address = coordinator.said["address"]
        for version in (previous_release, THIS_VERSION):
            worker = Started("worker", str(file), "--join", address, version=version)
            stack.callback(worker.end)
        assert len(asyncio.run(list_processes(address))) == 2
    assert "different code" not in caplog.text


def test_a_mesh_serves_calls_while_it_is_upgraded(previous_release: Release) -> None:
    older = Started("node", str(SERVED), "--port", "0", version=previous_release)
    try:
        address = older.said["address"]
        newer = Started("node", str(FLOWS), "--port", "0", "--discovery", address)
        try:
            for entry in (address, newer.said["address"]):
                command = ["call", "double", "--input", "21", "--on", entry]
                assert CliRunner().invoke(cli, command).stdout == "42\n"
        finally:
            assert newer.end()[0] == 0
    finally:
        assert older.end()[0] == 0
