"""The command of each systemd unit works with its settings, and with its address families alone."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from redis import Redis

from holon_actors import CoordinatorClient, Curve, HttpClient
from holon_actors.cli.commands.keygen import command as keygen
from tests.deploy.deployed import KEYED, KUBERNETES, SYSTEMD
from tests.deploy.probing import wait_for_readiness
from tests.support.ports import free_ports
from tests.support.services.redis import RedisServer
from tests.support.waiting import until

RESTRICT = (sys.executable, str(Path(__file__).with_name("restrict_families.py")))


@pytest.fixture
def start_unit(tmp_path):
    """Starts a unit with `tmp_path` for its directories, and returns what it has announced.
    Keywords stand for the unit's environment file.
    """
    shutil.copy(KUBERNETES / "flows.py", tmp_path)

    def start(name, **settings):
        unit = (SYSTEMD / f"holon-{name}.service").read_text().replace("\\\n", "")
        unit = re.sub(r"/etc/holon|%d|%S", str(tmp_path), unit)
        unit = re.sub(r"127\.0\.0\.1:\d+", "127.0.0.1:0", unit)
        (families,) = re.findall(r"\nRestrictAddressFamilies=(.*)", unit)
        (arguments,) = re.findall(r"\nExecStart=\S+ (.*)", unit)
        settings.update(re.findall(r"\nEnvironment=(\w+)=(.*)", unit))
        command = [*RESTRICT, families, sys.executable, "-m", "holon_actors", *arguments.split()]
        process = subprocess.Popen(
            [*command, "--json"], env=os.environ | settings, stdout=subprocess.PIPE
        )
        processes.enter_context(process)
        processes.callback(process.kill)
        announcement = process.stdout.readline()
        assert announcement, f"the {name} has exited with {process.wait()}"
        return json.loads(announcement)

    with ExitStack() as processes:
        yield start


def create_keys(directory, *names):
    """Return the directory of the public keys."""
    known = directory / "known"
    known.mkdir()
    for name in names:
        keygen.main([str(directory), "--name", name], standalone_mode=False)
        shutil.copy(directory / f"{name}.key", known)
    return known


def test_the_restriction_refuses_another_family():
    command = [*RESTRICT, "AF_UNIX", sys.executable, "-c", "import socket; socket.socket()"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "Address family not supported" in ended.stderr


async def test_the_coordinator_and_the_worker_run_a_flow(start_unit, tmp_path):
    known = create_keys(tmp_path, "coordinator", "worker", "client")
    (port,) = free_ports(1)
    address = f"tcp://127.0.0.1:{port}"
    start_unit("coordinator", HOLON_BIND=address, HOLON_ADVERTISE=address, HOLON_MEMBERS=address)
    start_unit("worker", HOLON_JOIN=f"{address}?peer=coordinator")
    keys = Curve(tmp_path / "client.key_secret", authorized=known)
    async with CoordinatorClient(f"{address}?peer=coordinator", security=keys) as client:
        assert await client.execute("count_words", "a few words") == 3


async def test_the_host_and_the_gateway_serve_a_key(start_unit, tmp_path):
    known = create_keys(tmp_path, "host", "gateway", "ops")
    for name in ("counters.py", "gateway.py"):
        shutil.copy(KEYED / name, tmp_path)
    (tmp_path / "tokens").write_text("a-token\n")
    (tmp_path / "store-url").write_text(f"{tmp_path / 'counts.db'}\n")
    (port,) = free_ports(1)
    host = f"tcp://127.0.0.1:{port}"
    said = start_unit("host", HOLON_BIND=host, HOLON_ADVERTISE=host)
    await wait_for_readiness(said["health"], "ok")
    message = '{"type": "add", "amount": 3}'
    ask = ("ask", f"{host}?peer=host", "/keyed/Counter/ada", message, "--timeout=60")
    keys = (f"--security={tmp_path / 'ops.key_secret'}", f"--authorized={known}")
    command = [sys.executable, "-m", "holon_actors", *ask, *keys]
    asked = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    assert asked.stdout.strip() == "3", asked.stderr
    address = start_unit("gateway")["http"]
    async with HttpClient(address, headers={"Authorization": "Bearer a-token"}) as client:
        assert await client.call("/count", "ada") == 4


async def test_the_server_responds(start_unit, tmp_path):
    (tmp_path / "tokens").write_text("a-token\n")
    address = start_unit("server")["http"]
    async with HttpClient(address, headers={"Authorization": "Bearer a-token"}) as client:
        assert await client.call("/count_words", "a few words") == 3


@pytest.mark.services("redis")
async def test_the_consumer_writes_a_result(start_unit, tmp_path, request):
    server = RedisServer(tmp_path)
    request.addfinalizer(server.stop)
    await asyncio.to_thread(server.start)
    (tmp_path / "redis-url").write_text(server.url)
    await wait_for_readiness(start_unit("consumer")["health"], "ok")
    with Redis.from_url(server.url) as client:
        client.xadd("texts", {"data": '"a few words"'})
        await until(lambda: client.xlen("counts"))
        assert [fields[b"data"] for _, fields in client.xrange("counts")] == [b"3"]
