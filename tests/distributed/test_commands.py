"""`holon coordinator` and `holon worker`, and the commands for their jobs, as users type them."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from click.testing import CliRunner, Result

from holon_actors.cli.main import cli
from holon_actors.distributed import CoordinatorClient, CoordinatorUnreachable
from tests.distributed.processes import Started
from tests.mesh.processes import holon as in_process
from tests.mesh.processes import started as started_in_process
from tests.support import web
from tests.support.waiting import until

pytestmark = pytest.mark.system

FLOWS = Path(__file__).with_name("cluster_flows.py")


@pytest.fixture(scope="module")
def coordinator() -> Iterator[Started]:
    started = Started("coordinator", "--bind", "tcp://127.0.0.1:0", "--health", "0")
    yield started
    assert started.end()[0] == 0


@pytest.fixture(scope="module")
def address(coordinator: Started) -> Iterator[str]:
    """The address of a coordinator with a worker."""
    found: str = coordinator.said["address"]
    worker = Started("worker", str(FLOWS), "--join", found, "--concurrency", "2", "--name", "w1")
    assert worker.said == {
        "worker": "w1",
        "address": None,
        "flows": ["fail", "lock", "price", "square", "total", "wait"],
    }
    on(found, "run", f"{FLOWS}:square", "--input", "1")  # waits until the worker has joined
    yield found
    assert worker.end()[0] == 0


def holon(*args: str) -> Result:
    return CliRunner().invoke(cli, args)


def test_a_client_runs_flows_on_a_cluster_of_commands(address: str) -> None:
    async def use() -> tuple[int, int]:
        async with CoordinatorClient([address]) as client:
            one = await client.execute("square", 7)
            many = await client.execute("total", list(range(100)), partition="numbers", reduce=sum)
            return one, many

    assert asyncio.run(use()) == (49, 4950)


def test_submit_rejects_an_id_that_is_used_for_another_input(address: str) -> None:
    def submit(value: str) -> Result:
        options = ("--input", value, "--id", "reused", "--wait", "--on", address)
        return holon("submit", f"{FLOWS}:square", *options)

    assert submit("3").stdout == submit("x=3").stdout == "9\n"
    rejected = submit("4")
    assert rejected.exit_code == 2
    assert "the job id 'reused' is used for another flow or input" in rejected.stderr


def test_the_metrics_of_a_coordinator_say_how_much_waits(
    coordinator: Started, address: str
) -> None:
    assert web.get(f"{coordinator.said['health']}/readyz") == (200, "ok\n")
    _, text = web.get(f"{coordinator.said['health']}/metrics")
    for line in ("holon_coordinator_leads 1", "holon_worker_slots 2", "holon_tasks_waiting 0"):
        assert line in text.splitlines()


@pytest.mark.parametrize(
    ("args", "text"),
    [
        (["worker", str(FLOWS)], "or --join"),
        (["worker", "--join", "tcp://127.0.0.1:1"], "FILE or --import PACKAGE"),
        (["worker", str(FLOWS), "--join", "127.0.0.1"], "--join: '127.0.0.1'"),
        (["worker", str(FLOWS), "--join", " , "], "--join: no address"),
        (["coordinator"], "--bind"),
        (["coordinator", "--bind", "tcp://127.0.0.1:0", "--data-dir", "x"], "--members and --data"),
    ],
)
def test_a_command_line_that_lacks_something_says_what(args: list[str], text: str) -> None:
    ended = holon(*args)
    assert ended.exit_code == 2
    assert text in ended.output


def on(address: str, *args: str) -> Result:
    """Run a command that asks a coordinator. It must succeed."""
    ended = holon(*args, "--on", address)
    assert ended.exit_code == 0, ended.output
    return ended


def test_a_flow_runs_on_the_workers_and_its_input_is_cut(address: str) -> None:
    cut = ("--partition", "numbers", "--reduce", "sum")
    assert json.loads(on(address, "run", f"{FLOWS}:square", "--input", "12").stdout) == 144
    several = ("--input", "numbers=[1, 2, 3, 4]", "--input", "factor=10")
    assert json.loads(on(address, "run", f"{FLOWS}:total", *several, *cut).stdout) == 100


def test_a_submitted_job_is_found_by_its_id(address: str) -> None:
    submitted = on(address, "submit", f"{FLOWS}:total", "--input", "[[1, 2, 3]]", "--id", "sums")
    assert submitted.stdout == "sums\n"
    assert on(address, "jobs", "result", "sums").stdout == "6\n"
    (listed,) = [
        job for job in json.loads(on(address, "jobs", "--json").stdout) if job["id"] == "sums"
    ]
    assert (listed["status"], listed["done"], listed["total"]) == ("done", 1, 1)
    assert "3 numbers" in on(address, "jobs", "logs", "sums").stdout
    trace = json.loads(on(address, "jobs", "trace", "sums", "--json").stdout)
    assert [share["worker"] for share in trace["workers"]] == ["w1"]
    shown = on(address, "jobs", "show", "sums").stdout
    assert "status     done" in shown
    on(address, "submit", f"{FLOWS}:fail", "--input", "no", "--id", "failing")
    failed = holon("jobs", "result", "failing", "--on", address)
    assert failed.stderr == (
        "error: flow 'fail' failed at task 0 on worker w1: ValueError: no"
        " (--debug shows the traceback)\n"
    )
    assert "WARNING sums at w1: 3 numbers" in shown


def test_results_with_classes_of_the_flow_are_shown(address: str) -> None:
    found = {"item": "tea", "money": 1.5}
    asked = (f"{FLOWS}:price", "--input", "tea")
    assert json.loads(on(address, "run", *asked).stdout) == found
    on(address, "submit", *asked, "--id", "tea")
    assert json.loads(on(address, "jobs", "result", "tea").stdout) == found


def test_a_job_that_runs_can_be_cancelled(address: str) -> None:
    on(address, "submit", f"{FLOWS}:wait", "--id", "endless")
    assert on(address, "jobs", "cancel", "endless").stdout == "cancelled endless\n"
    on(address, "submit", f"{FLOWS}:square", "--input", "3", "--id", "quick")
    on(address, "jobs", "result", "quick")
    late = holon("jobs", "cancel", "quick", "--on", address)
    assert (late.exit_code, late.stderr.count("finished: done")) == (1, 1)
    ended = holon("jobs", "result", "endless", "--on", address)
    assert (ended.exit_code, ended.stderr.count("was cancelled")) == (1, 1)


@pytest.mark.parametrize(
    ("args", "code", "text"),
    [
        (
            ["run", f"{FLOWS}:fail", "--input", "so it is"],
            1,
            "at task 0 on worker w1: ValueError: so",
        ),
        (["run", f"{FLOWS}:lock"], 1, "(task 0 of flow 'lock', on worker w1)"),
        (["run", f"{FLOWS}:square", "--input", '"x"'], 2, "flow 'square', parameter 'x'"),
        (["run", f"{FLOWS}:square", "--input", "1", "--retries", "2"], 2, "--retries and --on"),
        (["submit", f"{FLOWS}:square", "--input", '"x"'], 2, "flow 'square', parameter 'x'"),
        (["submit", f"{FLOWS}:total", "--input", "[[1]]", "--reduce", "rm"], 2, "--reduce: 'rm'"),
        (["submit", str(FLOWS)], 3, "several flows"),
        (["jobs", "show", "nothing"], 3, "no job 'nothing'"),
        (["jobs", "result", "nothing"], 3, "no job 'nothing'"),
        (["jobs", "shwo", "x"], 2, "expected one of show, result, logs, trace, cancel"),
    ],
)
def test_what_goes_wrong_is_one_clear_error(
    address: str, args: list[str], code: int, text: str
) -> None:
    ended = holon(*args, "--on", address)
    assert (ended.exit_code, ended.stdout) == (code, "")
    assert text in ended.stderr
    assert ended.stderr.startswith("error: ")


def test_a_coordinator_whose_disk_fails_ends_with_the_cause(tmp_path: Path) -> None:
    found = f"ipc://{tmp_path}/c.sock"
    started = Started(
        "coordinator", "--bind", found, "--members", found, "--data-dir", str(tmp_path / "jobs")
    )
    try:
        psutil.Process(started.process.pid).rlimit(psutil.RLIMIT_FSIZE, (1, 1))
        asyncio.run(submit_until_it_ends(found, started))
    finally:
        code, errors = started.end()
    assert code == 1
    assert "has stopped" in errors.splitlines()[-1]
    assert "File too large" in errors.splitlines()[-1]


async def submit_until_it_ends(address: str, coordinator: Started) -> None:
    async with CoordinatorClient([address]) as client:
        submitting = asyncio.create_task(client.submit("square", 1))
        await until(lambda: coordinator.process.poll() is not None)
    with pytest.raises(CoordinatorUnreachable):
        await submitting


def test_an_address_where_no_coordinator_is_is_named() -> None:
    with socket.socket() as held:  # nobody listens there
        held.bind(("127.0.0.1", 0))
        url = f"tcp://127.0.0.1:{held.getsockname()[1]}"
        ended = holon("jobs", "--on", url, "--timeout", "300ms")
    assert ended.exit_code == 4
    assert url in ended.stderr


@pytest.mark.parametrize(
    "args",
    [
        ["run", f"{FLOWS}:square", "--input", "1", "--on"],
        ["submit", f"{FLOWS}:square", "--input", "1", "--on"],
        ["jobs", "--on"],
        ["worker", str(FLOWS), "--join"],
        ["coordinator", "--bind", "tcp://127.0.0.1:0", "--workers"],
    ],
)
def test_an_address_that_needs_keys_is_refused_at_once(args: list[str], network_url: str) -> None:
    ended = holon(*args, network_url)
    assert (ended.exit_code, ended.stdout) == (2, "")
    assert f"{network_url}: " in ended.stderr
    assert "--security" in ended.stderr


async def test_ctrl_c_ends_the_flow_on_the_workers_too(address: str) -> None:
    async with CoordinatorClient([address]) as client:

        async def running() -> list[str]:
            jobs = await client.jobs()
            return [job.flow for job in jobs if job.status == "running"]

        process = await started_in_process("run", f"{FLOWS}:wait", "--on", address)
        while await running() != ["wait"]:
            assert process.returncode is None
        process.send_signal(signal.SIGINT)
        await process.communicate()
        assert process.returncode == 130
        while await running():
            pass


@pytest.mark.parametrize("args", [["jobs"], ["submit", f"{FLOWS}:square", "--input", "1"]])
def test_a_cluster_that_keeps_no_jobs_is_for_run_alone(args: list[str]) -> None:
    ended = holon(*args, "--on", "dask://127.0.0.1:1")
    assert ended.exit_code == 2
    assert "use holon run FILE --on dask://127.0.0.1:1" in ended.stderr


async def test_a_cluster_in_the_background_is_started_shown_and_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    up = ("cluster", "up", FLOWS, "--workers", "1")
    code, out, errors = await in_process(*up, "--json")
    assert code == 0, errors
    try:
        found = json.loads(out)
        _, out, _ = await in_process(
            "run", f"{FLOWS}:square", "--input=5", "--on", found["address"]
        )
        assert out == "25\n"
        code, _, errors = await in_process(*up)
        assert (code, errors.count("already running")) == (1, 1)
        _, out, _ = await in_process("cluster", "status", "--json")
        shown = json.loads(out)["processes"]
        states = [(each["process"], each["state"]) for each in shown]
        assert states == [("coordinator", "running"), ("worker-1", "running")]
    finally:
        code, out, _ = await in_process("cluster", "down", "--json")
    assert (code, json.loads(out)["killed"]) == (0, [])
    assert (await in_process("cluster", "status"))[0] == 3
    assert not any(runs(each["pid"]) for each in shown)


def runs(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.mark.full
async def test_a_cluster_that_cannot_start_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"tcp://127.0.0.1:{taken.getsockname()[1]}"
        code, _, errors = await in_process("cluster", "up", FLOWS, "--bind", url)
    assert code == 1
    assert "coordinator failed to start" in errors
    assert url in errors
    assert (await in_process("cluster", "status"))[0] == 3


def test_a_worker_of_a_store_flushes_the_open_file_of_its_module(tmp_path) -> None:
    (tmp_path / "audited.py").write_text(
        "from holon_actors import flow\n"
        "audit = open(__file__ + '.log', 'w')\n"
        "audit.write('loaded')\n"
        "note = flow(lambda text: audit.write(text), name='note')\n"
    )
    worker = Started("worker", str(tmp_path / "audited.py"), "--store", str(tmp_path / "jobs.db"))
    exit_code, errors = worker.end()
    assert exit_code == 0, errors
    assert (tmp_path / "audited.py.log").read_text() == "loaded"
