"""`holon node --setup`: hosting keyed actors, handing them over, and mistakes in the function."""

import asyncio
import json
import signal

import click
import pytest

from holon_actors.cli.servers.node_setup import NodeSetup

APP = """
import asyncio
from pathlib import Path
from holon_actors import Actor, handler

class Counter(Actor, shutdown=60):
    def __init__(self, key, log):
        self.journal, self.file = log, Path(f"{key}.count")

    async def started(self):
        self.count = int(self.file.read_text()) if self.file.exists() else 0
        yield
        self.file.write_text(str(self.count))
        print("saved", file=self.journal)

    @handler
    def add(self) -> int:
        self.count += 1
        return self.count

    @handler
    async def hang(self) -> None:
        await asyncio.Event().wait()

async def setup(system):
    print("opening the log")
    with open(f"{system.name}.log", "w") as log:
        system.cluster.host(Counter, log)
        yield
        print("closed", file=log)
"""
SETUPS = """
from contextlib import asynccontextmanager, contextmanager

def plain(steps):
    steps.append("start")

async def coroutine(steps):
    steps.append("start")

def generator(steps):
    steps.append("start")
    yield
    steps.append("end")

async def async_generator(steps):
    steps.append("start")
    yield
    steps.append("end")

async def skips_its_yield(steps):
    steps.append("start")
    if not steps:
        yield

manager = contextmanager(generator)
async_manager = asynccontextmanager(async_generator)

def twice(system):
    yield
    yield

async def async_twice(system):
    yield
    yield

async def fails_late(system):
    yield
    raise OSError("disk full")

def fails(system):
    raise TimeoutError("no database")

def no_argument():
    pass

number = 5
"""


@pytest.fixture
def start_host(start_holon, write, environment, tmp_path):
    environment["TMPDIR"] = str(tmp_path)  # Killed systems leave their sockets there.
    write("app.py", APP)

    def start(name, *args):
        options = ("--setup", "app.py:setup", "--name", name, "--port", 0, "--heartbeat", "10s")
        host = start_holon("node", "app.py", *options, "--json", *args)
        return host, json.loads(host.stdout.readline() or pytest.fail(host.stderr.read()))

    return start


@pytest.mark.system
def test_keys_move_after_sigterm_and_before_the_cleanup(holon, start_host, tmp_path):
    def add(address):
        paths = [f"/keyed/Counter/k{number}" for number in range(20)]
        asks = "".join(f'ask {path} {{"type": "add"}}\n' for path in paths)
        return holon("attach", address, "--timeout", 30, stdin=asks).out.split()

    _, seed = start_host("seed")
    host, started = start_host("host", "--join", seed["address"], "--non-voter")
    assert (started["keyed"], started["flows"]) == (["Counter"], [])
    assert add(started["address"]) == ["1"] * 20
    assert add(started["address"]) == ["2"] * 20
    host.send_signal(signal.SIGTERM)
    assert host.wait(30) == 0
    assert (tmp_path / "host.log").read_text().endswith("saved\nclosed\n")
    assert add(seed["address"]) == ["3"] * 20


@pytest.mark.system
def test_an_actor_that_is_killed_at_the_drain_timeout_fails_the_exit(holon, start_host, tmp_path):
    host, started = start_host("host", "--drain-timeout", "0.1s")
    hang = ("/keyed/Counter/k", '{"type": "hang"}', "--timeout", 30)
    assert holon("tell", started["address"], *hang).code == 0
    host.send_signal(signal.SIGTERM)
    assert host.wait(30) == 1
    assert "failed as they stopped: /user/keyed:Counter/k" in host.stderr.read()
    assert (tmp_path / "host.log").read_text().endswith("closed\n")


@pytest.mark.system
def test_an_actor_that_cannot_save_fails_the_exit(holon, start_host, tmp_path):
    host, started = start_host("host")
    add = ("/keyed/Counter/k", '{"type": "add"}', "--timeout", 30)
    assert holon("ask", started["address"], *add).code == 0
    (tmp_path / "k.count").mkdir()
    host.send_signal(signal.SIGTERM)
    assert host.wait(30) == 1
    assert "failed as they stopped: /user/keyed:Counter/k" in host.stderr.read()


@pytest.fixture
def run_setup(write, tmp_path):
    def run(name):
        setup = NodeSetup.load(f"{tmp_path / write('setups.py', SETUPS)}:{name}")
        steps = []

        async def serve():
            async with setup.run(steps):
                steps.append("serve")

        asyncio.run(serve())
        return steps

    return run


@pytest.mark.parametrize("name", ["plain", "coroutine", "skips_its_yield"])
def test_a_function_without_a_cleanup_runs_before_the_node(run_setup, name):
    assert run_setup(name) == ["start", "serve"]


@pytest.mark.parametrize("name", ["generator", "async_generator", "manager", "async_manager"])
def test_a_function_that_yields_runs_around_the_node(run_setup, name):
    assert run_setup(name) == ["start", "serve", "end"]


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("twice", "twice yielded twice"),
        ("async_twice", "twice yielded twice"),
        ("fails_late", "failed in its cleanup: OSError: disk full"),
    ],
)
def test_a_wrong_cleanup_is_one_error(run_setup, name, cause):
    with pytest.raises(click.ClickException, match=cause):
        run_setup(name)


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize(
    ("target", "code", "cause"),
    [
        ("setups.py:fails", 1, "--setup setups.py:fails failed: TimeoutError: no database"),
        ("setups.py:no_argument", 2, "must take one argument, the node's ActorSystem"),
        ("setups.py:number", 3, "no function named 'number'"),
        ("setups.py", 2, "write FILE:NAME"),
    ],
)
def test_a_wrong_function_is_one_error(
    real_holon, write, environment, tmp_path, target, code, cause
):
    environment["TMPDIR"] = str(tmp_path)
    ended = real_holon("node", write("setups.py", SETUPS), "--port", 0, "--setup", target)
    assert (ended.code, ended.out) == (code, "")
    (line,) = ended.err.splitlines()
    assert cause in line
