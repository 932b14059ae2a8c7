"""`--dashboard` on the commands that run servers."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from holon_actors.cli.main import cli
from holon_actors.cli.options.dashboard import DashboardOptions
from holon_actors.errors import MissingExtra
from tests.deploy.probing import FLOWS
from tests.distributed.processes import Started
from tests.support import web

pytestmark = pytest.mark.system


def read(url: str, route: str) -> Any:
    return json.loads(web.get(f"{url}/api/{route}")[1])


def wait(condition: Callable[[], object]) -> None:
    ends = time.monotonic() + 60
    while time.monotonic() < ends:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise AssertionError("the condition did not come true")


def pid_of(url: str, process: str) -> int | None:
    """Return the id of a process, as the stream of the page has it."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{url}/news?{urllib.parse.urlencode({'process': process})}") as stream:
        line = next(each for each in stream if each.startswith(b"data: "))
    pid: int | None = json.loads(line[6:]).get("parts", {}).get("system", {}).get("pid")
    return pid


def holon(*args: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "holon_actors.cli", *args]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=100)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--control"], "--control requires --dashboard"),
        (["--dashboard=0", "--control"], "--control needs --token"),
        (["--dashboard=0", "--token=a"], "--token requires --dashboard and --control"),
    ],
)
@pytest.mark.parametrize("command", [["serve", FLOWS, "--http=0"], ["cluster", "up", FLOWS]])
def test_control_needs_a_dashboard_and_a_token(
    command: list[str], options: list[str], error: str
) -> None:
    result = CliRunner().invoke(cli, [*command, *options])
    assert result.exit_code == 2
    assert error in result.output


def test_a_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "aiohttp", None)
    with pytest.raises(MissingExtra, match=r"--dashboard.*viz"):
        DashboardOptions(port=0).check()


def test_a_taken_port_is_one_error_before_anything_starts() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        ended = holon("serve", FLOWS, "--http=0", "--reload", f"--dashboard={port}")
    (line,) = ended.stderr.splitlines()
    assert (ended.returncode != 0, ended.stdout) == (True, "")
    assert f"127.0.0.1:{port} (--dashboard)" in line


@pytest.mark.full
def test_one_page_has_the_store_and_all_processes_also_a_replaced_one(tmp_path: Path) -> None:
    options = "--processes=2", f"--store={tmp_path}/jobs.db", "--tokens=for-clients"
    started = Started("serve", FLOWS, "--http=0", "--dashboard=0", *options)
    try:
        url, pids = started.said["dashboard"], started.said["pids"]
        facts = read(url, "facts")
        assert facts["store"]
        assert not json.loads(web.get(f"{url}/control")[1])["possible"]
        assert {pid_of(url, name) for name in facts["processes"]} == set(pids)
        os.kill(pids[0], signal.SIGKILL)
        wait(lambda: pid_of(url, facts["processes"][0]) not in (None, *pids))
    finally:
        code, _ = started.end()
    assert code == 0


@pytest.mark.full
def test_counts_after_a_reload_are_lower_bounds_and_say_since_when() -> None:
    started = Started("serve", FLOWS, "--http=0", "--dashboard=0", "--processes=2")
    try:
        url, pids = started.said["dashboard"], started.said["pids"]
        wait(lambda: read(url, "facts")["calls"]["complete"])
        assert not read(url, "flows")["figures"]["is_partial"]
        started.process.send_signal(signal.SIGHUP)
        wait(lambda: pid_of(url, "process 2") not in (None, *pids))
        wait(lambda: read(url, "flows")["figures"]["is_partial"])
        assert read(url, "flow?name=double")["figures"]["counted_s"] < 300
    finally:
        started.end()


@pytest.mark.full
def test_a_cluster_shows_its_coordinator_and_workers(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("r")))
    monkeypatch.setenv("HOLON_TOKENS", "secret")
    up = holon("cluster", "up", FLOWS, "--workers=1", "--dashboard=0", "--control", "--json")
    try:
        url = json.loads(up.stdout)["dashboard"]
        wait(lambda: read(url, "facts")["processes"] == ["coordinator", "worker-1"])
        assert pid_of(url, "worker-1") not in (None, pid_of(url, "coordinator"))
        address = json.loads(up.stdout)["address"]
        assert holon("submit", f"{FLOWS}:double", "--input=1", f"--on={address}").returncode == 0
        wait(lambda: [flow["calls"] for flow in read(url, "flows")["flows"]] == [1])
        assert json.loads(web.get(f"{url}/control")[1]) == {"possible": True, "allowed": False}
    finally:
        assert holon("cluster", "down").returncode == 0


SIGNALLED = """
import asyncio, signal
from contextlib import asynccontextmanager
from holon_actors import flow
from holon_actors.cli.servers import serving
from holon_actors.cli.servers.server_group import ServerGroup
from holon_actors.integrations.http import HttpClient

has_begun, is_draining = asyncio.Event(), asyncio.Event()

@flow
async def slow() -> None:
    has_begun.set()
    await is_draining.wait()
    print("finished")

async def call(address):
    async with HttpClient(address) as client:
        await client.call("slow")

@asynccontextmanager
async def slow_dashboard(server, options):
    calling = asyncio.create_task(call(server.addresses["http"]))
    await has_begun.wait()
    signal.raise_signal(signal.SIGTERM)
    await asyncio.shield(calling)
    yield

async def drain(self, timeout, drain=ServerGroup.drain):
    is_draining.set()
    return await drain(self, timeout)

serving._dashboard, ServerGroup.drain = slow_dashboard, drain
"""


@pytest.mark.full
def test_a_call_finishes_after_a_sigterm_while_the_dashboard_starts(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(SIGNALLED)
    ended = holon("serve", str(tmp_path / "app.py"), "--http=0", "--dashboard=0")
    assert (ended.returncode, ended.stdout) == (0, "finished\n"), ended.stderr
