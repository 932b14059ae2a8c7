"""What the manifests start works together: the same commands and settings, on this machine."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from redis.asyncio import Redis

from holon_actors import Curve
from holon_actors.cli.commands.keygen import command as keygen
from holon_actors.distributed import CoordinatorClient
from holon_actors.integrations.grpc import GrpcClient
from holon_actors.integrations.http import HttpClient
from tests.deploy.deployed import (
    KEYED,
    KUBERNETES,
    Document,
    container_of,
    directory_of,
    environment_of,
    kustomization,
    workloads,
)
from tests.deploy.probing import wait_for_readiness
from tests.mesh.processes import START
from tests.support import web
from tests.support.last_release import THIS_VERSION
from tests.support.ports import free_ports
from tests.support.services.redis import RedisServer

COORDINATORS, WORKERS = workloads(KUBERNETES)
HOSTS, GATEWAYS = workloads(KEYED)
LOG_FIELDS = {"time", "level", "logger", "message"}


def assert_only_records(log: str) -> None:
    """Check that a log is not empty, and that each of its lines is a JSON record."""
    assert log
    for line in log.splitlines():
        assert json.loads(line).keys() >= LOG_FIELDS


def mount(folder: Path, files: list[Path]) -> None:
    """Put files into a folder as Kubernetes does: links to links, readable for a group."""
    data = folder / "..2026_12_20"
    data.mkdir(parents=True)
    (folder / "..data").symlink_to(data.name)
    for file in files:
        (data / file.name).write_bytes(file.read_bytes())
        (data / file.name).chmod(0o440)
        (folder / file.name).symlink_to(f"..data/{file.name}")


class Deployed:
    """Stands for the cluster: folders instead of volumes, ports of loopback instead of pods."""

    def __init__(self, folder: Path, running: AsyncExitStack) -> None:
        self.folder = folder
        self.running = running
        self.ports: dict[str, int] = {}
        self.add_keys(KUBERNETES, "coordinator", "worker", "client")

    def add_keys(self, directory: Path, *names: str) -> None:
        """Create keys, and then all secrets of a directory, whose other files must exist."""
        for name in names:
            keygen.main([str(self.folder / "keys"), "--name", name], standalone_mode=False)
        for secret in kustomization(directory)["secretGenerator"]:
            mount(self.folder / secret["name"], [self.folder / file for file in secret["files"]])

    def add_secret(self, directory: Path, text: str) -> None:
        """Create the secret of an application, which has one file."""
        (secret,) = kustomization(directory)["secretGenerator"]
        (file,) = (self.folder / each for each in secret["files"])
        file.parent.mkdir()
        file.write_text(f"{text}\n")
        mount(self.folder / secret["name"], [file])

    def pick_ports(self) -> list[str]:
        """Choose a port for each coordinator, and return their addresses."""
        count, name = COORDINATORS["spec"]["replicas"], COORDINATORS["metadata"]["name"]
        self.ports = {f"{name}-{each}": port for each, port in enumerate(free_ports(count))}
        return [f"tcp://127.0.0.1:{port}" for port in self.ports.values()]

    def here(self, text: str, pod: str, folders: dict[str, Path]) -> str:
        """Return a setting as it is on this machine."""
        for name, port in self.ports.items():
            text = re.sub(rf"{name}\.[\w.-]+:\d+", f"127.0.0.1:{port}", text)
        text = text.replace("0.0.0.0:7400", f"127.0.0.1:{self.ports.get(pod, 0)}")
        text = re.sub(r"0\.0\.0\.0:\d+", "127.0.0.1:0", text)
        for mounted, folder in folders.items():
            if f"{text}/".startswith(f"{mounted}/"):
                return f"{folder}{text.removeprefix(mounted)}"
        return text

    async def start(self, workload: Document, pod: str) -> tuple[Process, dict[str, Any]]:
        """Start the container of a pod. Returns it with what it has printed when it was up."""
        flows = directory_of(workload)
        sources = {"flows": flows, "data": self.folder / pod, "tmp": self.folder}
        for volume in workload["spec"]["template"]["spec"]["volumes"]:
            if "secret" in volume:
                sources[volume["name"]] = self.folder / volume["secret"]["secretName"]
        container = container_of(workload)
        folders = {each["mountPath"]: sources[each["name"]] for each in container["volumeMounts"]}
        values = environment_of(workload, pod)
        kept = {name: value for name, value in os.environ.items() if not name.startswith("HOLON")}
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-c", START),
            *(self.here(each, pod, folders) for each in container["args"]),
            env=kept
            | {name: self.here(value, pod, folders) for name, value in values.items()}
            | {"PYTHONPATH": THIS_VERSION.environment["PYTHONPATH"]},
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
        )
        self.running.push_async_callback(ended, process)
        assert process.stdout is not None
        line = await process.stdout.readline()
        if not line:
            raise AssertionError((await process.communicate())[1].decode())
        announcement = json.loads(line)
        assert announcement.keys() >= LOG_FIELDS
        return process, announcement


async def ended(process: Process) -> tuple[int | None, str]:
    """Ask a process to drain. Returns its exit code and the rest of both its streams."""
    if process.returncode is None:
        process.send_signal(signal.SIGTERM)
    output, errors = await process.communicate()
    return process.returncode, (output + errors).decode()


@pytest.mark.full
async def test_a_job_runs_on_what_the_manifests_start(tmp_path: Path) -> None:
    async with AsyncExitStack() as running:
        deployed = Deployed(tmp_path, running)
        addresses = [f"{each}?peer=coordinator" for each in deployed.pick_ports()]
        starting = [deployed.start(COORDINATORS, pod) for pod in deployed.ports]
        pods = await asyncio.gather(*starting, deployed.start(WORKERS, "worker-x"))
        keys = Curve(tmp_path / "keys/client.key_secret", authorized=tmp_path / "holon-known-keys")
        async with CoordinatorClient(addresses, security=keys) as client:
            assert await client.execute("count_words", "a few words") == 3
        assert await asyncio.to_thread(web.get, f"{pods[-1][1]['health']}/readyz") == (200, "ok\n")
        metric = metric_of_the_autoscaler()
        pages = [await asyncio.to_thread(web.get, f"{said['health']}/metrics") for _, said in pods]
        assert sum(f"\n{metric} 0\n" in text for _, text in pages) == 1  # the leader's
        for process, _ in reversed(pods):
            code, log = await ended(process)
            assert code == 0, log
            assert_only_records(log)


async def test_the_server_takes_calls_with_a_token_also_during_the_drain_delay(
    tmp_path: Path,
) -> None:
    (server,) = workloads(KUBERNETES / "serve")
    async with AsyncExitStack() as running:
        deployed = Deployed(tmp_path, running)
        deployed.add_secret(KUBERNETES / "serve", "a-token")
        bearer = {"authorization": "Bearer a-token"}
        process, said = await deployed.start(server, "server-x")
        running.callback(process.kill)  # instead of waiting for the rest of the delay
        assert (await asyncio.to_thread(web.get, f"{said['http']}/metrics"))[0] == 401
        await wait_for_readiness(said["health"], "ok")
        async with GrpcClient(said["grpc"], metadata=bearer) as other:
            assert await other.call("count_words", {"text": "two words"}) == 2
        async with HttpClient(said["http"], headers=bearer) as client:
            process.terminate()
            await wait_for_readiness(said["health"], "draining")
            assert await client.call("/count_words", "a few words") == 3


@pytest.mark.services("redis")
async def test_the_consumer_writes_the_result_of_an_entry(tmp_path: Path) -> None:
    (consumer,) = workloads(KUBERNETES / "consume")
    async with AsyncExitStack() as running:
        server = RedisServer(tmp_path)
        running.callback(server.stop)
        await asyncio.to_thread(server.start)
        client = await running.enter_async_context(Redis.from_url(server.url))
        deployed = Deployed(tmp_path, running)
        deployed.add_secret(KUBERNETES / "consume", server.url)
        process, said = await deployed.start(consumer, "consumer-x")
        await wait_for_readiness(said["health"], "ok")
        await client.xadd("texts", {"data": '"a few words"'})
        while not (results := await client.xrange("counts")):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert [fields[b"data"] for _, fields in results] == [b"3"]
        code, log = await ended(process)
        assert code == 0, log
        assert_only_records(log)


class KeyedCluster(Deployed):
    """The pods of the directory `keyed`, with a SQLite file as their store."""

    def __init__(self, folder: Path, running: AsyncExitStack) -> None:
        super().__init__(folder, running)
        (folder / "secrets").mkdir()
        (folder / "secrets/store-url").write_text(f"{folder / 'counts.db'}\n")
        (folder / "secrets/tokens").write_text("a-token\n")
        self.add_keys(KEYED, "host", "gateway", "ops")
        pods = ["host-old", "host-new"]
        self.ports = dict(zip(pods, free_ports(len(pods)), strict=True))
        self.processes: dict[str, Process] = {}

    async def start_ready(self, workload: Document, pod: str) -> dict[str, Any]:
        self.processes[pod], announcement = await self.start(workload, pod)
        await wait_for_readiness(announcement["health"], "ok")
        return announcement

    async def start_gateway(self, workload: Document, pod: str) -> HttpClient:
        announcement = await self.start_ready(workload, pod)
        self.running.callback(self.processes[pod].kill)  # A drain would wait for its delay.
        client = HttpClient(announcement["http"], headers={"authorization": "Bearer a-token"})
        return await self.running.enter_async_context(client)

    async def stop(self, pod: str) -> None:
        code, log = await ended(self.processes[pod])
        assert code == 0, log
        assert_only_records(log)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[KeyedCluster]:
    """The pod "host-old"."""
    async with AsyncExitStack() as running:
        cluster = KeyedCluster(tmp_path, running)
        await cluster.start_ready(HOSTS, "host-old")
        yield cluster


async def test_a_count_outlasts_a_deploy_of_the_host(cluster: KeyedCluster) -> None:
    gateway = await cluster.start_gateway(GATEWAYS, "gateway-x")
    assert await gateway.call("/count", "ada") == 1
    await cluster.start_ready(HOSTS, "host-new")
    await cluster.stop("host-old")
    assert await gateway.call("/count", "ada") == 2
    await cluster.stop("host-new")


@pytest.mark.full
async def test_a_request_counts_once_after_a_crash_of_its_host_and_at_another_gateway(
    cluster: KeyedCluster,
) -> None:
    first = await cluster.start_gateway(GATEWAYS, "gateway-x")
    assert await first.call("/count", "ada", idempotency_key="order-17") == 1
    await cluster.start_ready(HOSTS, "host-new")
    second = await cluster.start_gateway(GATEWAYS, "gateway-y")
    keys = [f"key-{number}" for number in range(30)]  # Each host has some of so many keys.

    async def count_all() -> set[int]:
        return set(await asyncio.gather(*(first.call("/count", key) for key in keys)))

    assert await count_all() == {1}
    # The frozen host keeps its links, so that asks are open on them when it is killed.
    cluster.processes["host-old"].send_signal(signal.SIGSTOP)
    calls = [asyncio.create_task(first.call("/count", key)) for key in keys]
    await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    cluster.processes["host-old"].kill()
    assert set(await asyncio.gather(*calls)) == {2}
    assert await count_all() == {3}
    assert await second.call("/count", "ada", idempotency_key="order-17") == 1
    assert await second.call("/count", "ada") == 2


def metric_of_the_autoscaler() -> str:
    """Return the name of the metric that decides how many workers there are."""
    text = (KUBERNETES / "worker.yaml").read_text()
    (name,) = re.findall(r"metric: { name: (\w+) }", text)
    return str(name)
