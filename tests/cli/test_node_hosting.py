"""`holon node` as a host of actors, and the hosts in `holon tree`, `ps` and the dashboard."""

import asyncio
import json
import signal
import sys

import click
import pytest
from holon_transports.endpoints import TcpEndpoint

from holon_actors.cli.commands import node
from tests.support.ports import free_ports
from tests.support.waiting import until

APP = """
import asyncio, sys
from pathlib import Path
from holon_actors import Actor, ActorSystem, Remote, message, remotable
from holon_transports import Curve

@message
class Work:
    until: str = ""

@message
class Done:
    host: str

class Helper(Actor):
    pass

@remotable
class Worker(Actor):
    def started(self):
        self.spawn(Helper, name="helper")

    async def receive(self, message, sender):
        Path("working").touch()
        while message.until and not Path(message.until).exists():
            await asyncio.sleep(0.01)
        return Done(f"tcp://{self.system.endpoint}")

async def main(bind, has_keys=False):
    keys = Curve("keys/boss.key_secret", authorized="keys") if has_keys else None
    async with ActorSystem("boss", bind=bind, security=keys, heartbeat=2) as system:
        worker = system.spawn(Worker, name="worker", dispatcher=Remote(requires="gpu"))
        print("started", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            done = await worker.ask(Work(line.strip()), timeout=40)
            print(type(done) is Done and done.host, flush=True)

if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
"""


@pytest.fixture
def seed(write, environment, tmp_path):
    environment["TMPDIR"] = str(tmp_path)  # killed systems leave their sockets there
    write("app.py", APP)
    (port,) = free_ports(1)
    return f"tcp://127.0.0.1:{port}"


@pytest.fixture
def start_boss(start_holon, seed):
    started = []

    def start(*args):
        command = [sys.executable, "app.py", seed, *args]
        started.append(boss := start_holon(executable_and_args=command, stdin=-1))
        assert boss.stdout.readline() == "started\n", boss.stderr.read()
        return boss

    yield start
    for boss in started:
        boss.stdin.close()


@pytest.fixture
def start_host(start_holon):
    def start(*args):
        host = start_holon("node", "app.py", "--heartbeat", "2s", "--json", *args)
        return host, json.loads(host.stdout.readline() or pytest.fail(host.stderr.read()))

    return start


def order(boss, until=""):
    print(until, file=boss.stdin, flush=True)


def host_of(boss):
    order(boss)
    return boss.stdout.readline().strip() or boss.stderr.read()


def worker_row(holon, seed):
    (row,) = json.loads(holon("ps", seed, "/user/worker", "--json").out)
    return row


@pytest.mark.system
def test_a_script_spawns_its_actors_on_a_node_of_the_same_file(holon, seed, start_boss, start_host):
    boss = start_boss()
    assert (worker_row(holon, seed)["state"], worker_row(holon, seed)["node"]) == ("waiting", None)
    assert "worker  Worker, waiting" in holon("tree", seed).out

    _, fields = start_host("--join", seed, "--label", "gpu,fast")
    assert (fields["flows"], fields["actors"]) == ([], ["Worker"])
    assert fields["labels"] == ["fast", "gpu"]
    address = fields["address"]
    assert host_of(boss) == address

    row = worker_row(holon, seed)
    assert (row["state"], row["node"], row["dispatcher"]) == ("running", address, "remote")
    assert row["class_name"] == "__main__.Worker"
    assert f"worker  Worker, on {address}" in holon("tree", seed).out
    assert address in holon("ps", seed).out
    assert f"node           {address}" in holon("ps", seed, "/user/worker").out

    rows = {row["kind"]: row for row in json.loads(holon("ps", address, "--json").out)}
    assert rows["Helper"]["path"] == f"{rows['Worker']['path']}/helper"
    assert holon("ps", address, rows["Worker"]["path"]).code == 0
    assert "node" not in holon("ps", address).out.splitlines()[0].split()


@pytest.mark.system
def test_after_sigterm_the_actor_finishes_its_message_and_moves(
    tmp_path, seed, start_boss, start_host
):
    boss = start_boss()
    first, fields = start_host("--join", seed, "--label", "gpu")
    order(boss, until="go")
    asyncio.run(until((tmp_path / "working").exists))
    _, second = start_host("--join", seed, "--label", "gpu")
    first.send_signal(signal.SIGTERM)
    assert "draining" in first.stderr.readline()
    (tmp_path / "go").touch()
    assert boss.stdout.readline().strip() == fields["address"]
    assert first.wait(30) == 0
    assert host_of(boss) == second["address"]


@pytest.mark.full
@pytest.mark.system
def test_a_node_with_keys_joins_a_seed_that_starts_later_and_restarts(
    holon, seed, start_boss, start_host
):
    for name in ("boss", "app"):
        assert holon("keygen", "keys", "--name", name).code == 0
    keys = ("--security", "keys/app.key_secret", "--authorized", "keys")
    _, fields = start_host("--join", f"{seed}?peer=boss", "--label", "gpu", *keys)
    for _ in range(2):
        boss = start_boss("with keys")
        assert host_of(boss) == fields["address"]
        boss.kill()
        boss.wait()


@pytest.mark.system
def test_a_file_that_only_imports_actors_needs_no_flow(write, seed, start_holon):
    write("hosts.py", "import app")
    host = start_holon("node", "hosts.py", "--bind", seed, "--join", seed)
    assert host.stdout.readline() == f"hosts serves no flows at {seed}; actors: Worker\n"
    host.send_signal(signal.SIGTERM)
    assert host.wait(30) == 0
    assert "WARNING" not in host.stderr.read()


def test_a_file_without_flows_and_actors_is_rejected(holon, write):
    ended = holon("node", write("empty.py", "x = 1"), "--port", 0)
    assert ended.code != 0
    assert "no flows" in ended.err


@pytest.mark.parametrize(
    ("options", "saying"), [((), "requires --security"), (("--insecure",), "--port or --bind")]
)
def test_a_seed_on_another_machine_needs_keys_and_an_address(holon, monkeypatch, options, saying):
    monkeypatch.setattr(TcpEndpoint, "is_local", False)
    ended = holon("node", "app.py", "--join", "tcp://127.0.0.1:1", *options)
    assert ended.code == 2
    assert saying in ended.err


def values(*args):
    with node.command.make_context("node", ["app.py", *args]) as context:
        return context.params["seeds"], context.params["labels"]


def test_seeds_and_labels_come_from_the_file_or_the_environment(tmp_path, monkeypatch):
    one, two = "tcp://127.0.0.1:1", "tcp://127.0.0.1:2"
    monkeypatch.setenv("HOLON_JOIN", one)
    assert values() == ((), ())
    config = tmp_path / "holon.toml"
    config.write_text(f'[node]\njoin = ["{one}", "{two}"]\nlabel = ["gpu"]')
    assert values("--config", str(config)) == ((one, two), ("gpu",))
    config.write_text(f'[node]\njoin = "{one},{two}"\nlabel = "gpu"')
    assert values("--config", str(config)) == ((one, two), ("gpu",))
    monkeypatch.setenv("HOLON_NODE_JOIN", f"{two}, {one}")
    monkeypatch.setenv("HOLON_LABELS", "a,b")
    assert values("--config", str(config)) == ((two, one), ("a", "b"))
    assert values("--join", one, "--join", two)[0] == (one, two)


@pytest.mark.parametrize("seeds", ["", "7400", "tcp://127.0.0.1:0"])
def test_an_invalid_seed_is_rejected(seeds):
    with pytest.raises(click.BadParameter):
        values("--join", seeds)


@pytest.mark.system
def test_a_node_shows_why_its_health_check_fails(holon, seed, write, start_host):
    write("app.py", "from holon_actors import flow\nshout = flow(str.upper)\nprobe = lambda: False")
    _, fields = start_host("--port", "0", "--health-check", "app.py:probe")
    assert "the health check returned False" in holon("mesh", "--on", fields["address"]).out


@pytest.mark.system
def test_a_non_voter_hosts_actors_and_is_marked(holon, seed, start_boss, start_host):
    boss = start_boss()
    start_host("--join", seed, "--label", "gpu", "--non-voter")
    address = host_of(boss)
    members = json.loads(holon("attach", seed, "members", "--json").out)
    assert {member["address"]: member["voter"] for member in members} == {
        seed: True,
        address: False,
    }


def test_a_non_voter_needs_seeds():
    with pytest.raises(click.UsageError, match="--non-voter needs --join"):
        node.command.main(["app.py", "--port", "0", "--non-voter"], standalone_mode=False)
