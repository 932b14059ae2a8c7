"""`holon worker --store` with `--processes`, `--reload` and `--exclusive`, in real processes."""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path

import psutil
import pytest

from holon_actors.durable import DurableEngine
from tests.cli.test_operating import start
from tests.support.waiting import until
from tests.support.web import get

__all__ = ["start"]

SOURCE = """
import asyncio, os, pathlib
from holon_actors import flow

@flow
async def who() -> int:
    return {release}

@flow
async def hold(name: str) -> int:
    with open(name, "a") as file:
        file.write(f"{{os.getpid()}}\\n")
    while not os.path.exists(f"{{name}} may end"):
        await asyncio.sleep(0.01)
    return {release}

@flow(durable=True)
async def job(name: str) -> list[int]:
    return [await hold(name), await who()]

@flow(requires="gpu")
async def train() -> int:
    return {release}
"""
DONE = 'holon_durable_jobs_finished_total{{flow="{}",status="done"}}'


@pytest.fixture
async def client(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    engine = DurableEngine("jobs.db")
    yield engine
    await engine.shutdown()


async def holding(client, flow, name):
    """Return a job and the process of its step, once that runs."""
    job = await client.submit(flow, name)
    await until(lambda: Path(name).exists() and Path(name).read_text(), 60)
    return job, int(await asyncio.to_thread(Path(name).read_text))


@pytest.mark.system
async def test_processes_are_replaced_reloaded_and_drained_without_losing_a_job(
    start, client, write
):
    served = start("worker app.py --store jobs.db --processes 2 --health 0", SOURCE)
    facts = served.facts
    assert (facts["flows"], len(facts["pids"])) == (["hold", "job", "who"], 2)
    assert (await asyncio.to_thread(get, f"{facts['health']}/readyz"))[0] == 200

    job, pid = await holding(client, "job", "killed")
    os.kill(pid, signal.SIGKILL)
    await served.logged("replacing it")
    write("killed may end", "")
    assert await job == [1, 1]

    await served.reload("syntax error", "failed to start")
    job, pid = await holding(client, "hold", "reloaded")
    reloading = asyncio.create_task(served.reload(SOURCE.format(release=2)))
    while await client.execute("who") != 2:  # noqa: ASYNC110  # another process
        await asyncio.sleep(0.05)
    write("reloaded may end", "")
    assert await job == 1
    await reloading
    await until(lambda: not psutil.pid_exists(pid), 60)
    assert await served.metric(DONE.format("hold"), "health") == 1
    assert await served.metric("holon_serve_process_restarts_total", "health") == 1

    job, pid = await holding(client, "hold", "drained")
    served.process.terminate()
    await served.logged("draining")
    write("drained may end", "")
    assert (await job, await asyncio.to_thread(served.process.wait, 60)) == (2, 0)
    assert not psutil.pid_exists(pid)


SECOND_NEVER_LOADS = """
import signal
if os.path.exists("first"):
    pathlib.Path("second").touch()
    signal.pause()
pathlib.Path("first").touch()
"""


@pytest.mark.full
@pytest.mark.system
async def test_sigterm_is_a_graceful_shutdown_once_the_first_process_runs_jobs(
    client, write, monkeypatch, tmp_path_factory
):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("run")))
    write("app.py", SOURCE.format(release=1) + SECOND_NEVER_LOADS)
    words = ["worker", "app.py", "--store", "jobs.db", "--processes", "2"]
    worker = await asyncio.create_subprocess_exec(sys.executable, "-m", "holon_actors.cli", *words)
    try:
        job, _ = await holding(client, "hold", "early")
        await until(Path("second").exists, 60)
        worker.terminate()
        write("early may end", "")
        assert (await job, await worker.wait()) == (1, 0)
    finally:
        if worker.returncode is None:
            worker.kill()
            await worker.wait()


@pytest.mark.full
@pytest.mark.system
async def test_an_exclusive_worker_restarts_when_its_file_changes(start, client, write):
    served = start("worker app.py --store jobs.db --reload --label gpu --exclusive", SOURCE)
    assert served.facts["flows"] == ["train"]
    other = await client.submit("who")
    write("app.py", "syntax error")
    await served.logged("SyntaxError")
    assert await client.execute("train") == 1
    write("app.py", SOURCE.format(release=2))
    assert json.loads(await asyncio.to_thread(served.process.stdout.readline))["flows"] == ["train"]
    assert await client.execute("train") == 2
    assert (await client.describe(other.id)).info.status == "queued"


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--bind tcp://127.0.0.1:0 --processes 2", "--processes requires --store"),
        ("--bind tcp://127.0.0.1:0 --reload", "--reload requires --store"),
        ("--exclusive", "--exclusive requires --store"),
        ("--store jobs.db --exclusive", "--exclusive requires --label"),
        ("--store jobs.db --watchdog-timeout 5s", "needs --processes"),
        ("--store :memory: --processes 2", "cannot share a store in memory"),
        ("--store jobs.db --processes 2 --bind tcp://127.0.0.1:0", "does not work with --bind"),
    ],
)
def test_options_that_do_not_go_together_get_one_error(holon, words, error):
    ended = holon("worker", "app.py", *words.split())
    assert (ended.code, error in ended.err) == (2, True)


def test_the_processes_of_a_server_in_the_environment_stop_no_worker_of_a_coordinator(
    holon, monkeypatch
):
    monkeypatch.setenv("HOLON_PROCESSES", "2")
    assert holon("worker", "missing.py", "--bind", "tcp://127.0.0.1:0").code == 3
