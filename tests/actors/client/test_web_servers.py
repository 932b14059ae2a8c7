"""A client at the top of a module works under the servers that web code runs on."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import httpx
import pytest

from tests.actors.client.log import Log
from tests.support.last_release import THIS_VERSION
from tests.support.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform == "win32", reason="forks and signals as on POSIX"),
]

APPS = "tests.actors.client.web_apps"
REQUESTS = 24


@contextmanager
def running(command, variables, log_path, pass_fds=()):
    """Run a server during the block. It then has to end at a SIGTERM, without a traceback."""
    with log_path.open("w") as log:
        process = subprocess.Popen(
            command,
            env=THIS_VERSION.environment | variables,
            stdout=log,
            stderr=log,
            pass_fds=pass_fds,
            start_new_session=True,
        )
    try:
        yield process
        process.terminate()
        process.wait(60)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        sys.stderr.write(log_path.read_text())
    assert "Traceback" not in log_path.read_text()


def check_requests(listener, paths):
    """Check that concurrent requests all see one state."""
    url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    with (
        httpx.Client(base_url=url, timeout=60, headers={"Connection": "close"}) as client,
        ThreadPoolExecutor(6) as pool,
    ):
        responses = pool.map(client.get, paths * (REQUESTS // len(paths)))
        counts = [int(response.raise_for_status().text) for response in responses]
    assert sorted(counts) == list(range(1, REQUESTS + 1))


@pytest.mark.parametrize(
    ("options", "paths", "calls_at_import"),
    [
        ("--preload --threads=4", ["/sync", "/async"], "1"),
        ("--preload --worker-class=gevent", ["/sync"], ""),
        pytest.param("--preload", ["/sync", "/async"], "", marks=pytest.mark.full),
        pytest.param("--preload --worker-class=gevent", ["/sync"], "1", marks=pytest.mark.full),
        pytest.param("--worker-class=gevent", ["/sync"], "1", marks=pytest.mark.full),
    ],
)
def test_django_calls_keys_under_gunicorn(host, seed, tmp_path, options, paths, calls_at_import):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{listener.fileno()}"]
        command += ["--no-control-socket", "--workers=2", *options.split(), f"{APPS}:make_django()"]
        variables = {"SEED": seed, "CALLS_AT_IMPORT": calls_at_import}
        with running(command, variables, tmp_path / "log", [listener.fileno()]) as server:
            check_requests(listener, paths)
    assert server.returncode == 0
    assert server.pid not in host.cluster.ref(Log, "ada").ask(Log.read())


def test_fastapi_calls_keys_under_the_workers_of_uvicorn(host, seed, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "uvicorn", f"--fd={listener.fileno()}", "--workers=2"]
        command += ["--timeout-worker-healthcheck=60", "--factory", f"{APPS}:make_fastapi"]
        with running(command, {"SEED": seed}, tmp_path / "log", [listener.fileno()]):
            check_requests(listener, ["/sync", "/async"])
    callers = host.cluster.ref(Log, "ada").ask(Log.read())
    assert set(callers) <= set(host.cluster.ref(Log, "farewells").ask(Log.read()))


def test_tasks_call_keys_in_the_forks_of_celerys_worker(host, seed, tmp_path):
    (tmp_path / "broker").mkdir()
    variables = {"SEED": seed, "BROKER_DIRECTORY": str(tmp_path / "broker")}
    log = host.cluster.ref(Log, "ada")
    with running(THIS_VERSION.command(APPS), variables, tmp_path / "log"):
        asyncio.run(until(lambda: len(log.ask(Log.read())) == 6, within_s=100))
    assert len(set(log.ask(Log.read()))) >= 3
