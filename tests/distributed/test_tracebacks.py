"""The traceback of a failed task reaches the job's clients."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import threading
import traceback
from pathlib import Path

import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.testing import Simulation
from tests.distributed.backend_clusters import REPOSITORY, Foreign
from tests.distributed.kit import run_cluster
from tests.distributed.processes import Started
from tests.distributed.test_commands import holon


class Private(Exception):
    pass


def innermost(kind: str) -> None:
    if kind == "unpicklable":
        raise Private(threading.Lock())
    raise {"private": Private("x"), "long": ValueError("x" * 50_000)}.get(kind, KeyError(kind))


@flow
async def fail(kind: str) -> None:
    try:
        innermost(kind)
    except KeyError as error:
        raise Private("y" * 50_000) from error


@flow(isolation="process")
def fail_apart(kind: str) -> None:
    try:
        innermost(kind)
    except KeyError as error:
        raise Private("y") from error


def printed(error: BaseException) -> str:
    return "".join(traceback.format_exception(error))


@pytest.mark.parametrize("kind", ["private", "long", "chained"])
def test_the_error_and_the_description_of_a_job_show_the_line_that_raised(kind: str) -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(fail, kind)
        for waiting in (job, coordinator.execute(fail, kind), coordinator.job(job.id)):
            with pytest.raises(Exception, match=r"x|y") as raised:
                await waiting
            assert "in innermost" in printed(raised.value)
        assert "in innermost" in (await coordinator.describe(job.id)).traceback

    run_cluster(scenario, [fail])


@pytest.mark.system
def test_the_traceback_of_a_worker_process_is_kept() -> None:
    async def run() -> None:
        async with (
            Worker(flows=[fail_apart], bind="tcp://127.0.0.1:0", heartbeat=30) as worker,
            Coordinator([str(worker.endpoint)], heartbeat=30) as coordinator,
        ):
            for kind in ("private", "chained", "unpicklable"):
                with pytest.raises(Exception, match="Private") as raised:
                    await coordinator.execute(fail_apart, kind)
                assert "in innermost" in printed(raised.value)

    asyncio.run(run())


@pytest.mark.full
@pytest.mark.system
def test_every_command_shows_the_traceback_or_how_to_get_it() -> None:
    coordinator = Started("coordinator", "--bind", "tcp://127.0.0.1:0")
    on = "--on", coordinator.said["address"]
    worker = Started("worker", f"{__file__}:fail", "--join", on[1])
    call = f"{__file__}:fail", "--input", '"private"', *on
    try:
        assert holon("submit", *call, "--id", "one").exit_code == 0
        for command in (("run", *call), ("jobs", "result", "one", *on)):
            assert "--debug shows the traceback" in holon(*command).output
            assert "in innermost" in holon(*command, "--debug").output
            error = json.loads(holon(*command, "--json").output)["error"]
            assert "in innermost" in error["traceback"]
        for verb in ("show", "logs"):
            assert "in innermost" in holon("jobs", verb, "one", *on).output
            assert "in innermost" in holon("jobs", verb, "one", *on, "--json").output
    finally:
        worker.end()
        coordinator.end()


@pytest.mark.full
@pytest.mark.services("backends")
def test_dask_runs_a_file_of_a_src_layout_and_shows_its_traceback(tmp_path: Path) -> None:
    package = tmp_path / "src" / "mill"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("")
    (package / "stone.py").write_text("def grind(name):\n    raise UnicodeError(name)\n")
    (package / "run.py").write_text(
        "from holon_actors import flow\nfrom mill.stone import grind\n"
        "@flow\ndef run() -> None:\n    grind(__name__)\n"
    )
    cluster = Foreign("dask")
    try:
        command = ["run", "src/mill/run.py", "--on", f"dask://{cluster.address}", "--debug"]
        done = subprocess.run(
            [sys.executable, "-m", "holon_actors", *command],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": f"{REPOSITORY}:{REPOSITORY / 'transports'}"},
            capture_output=True,
            text=True,
            check=False,
        )
    finally:
        cluster.end()
    assert "in grind" in done.stderr
    assert "UnicodeError: mill.run" in done.stderr
