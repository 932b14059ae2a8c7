"""What the manifests start works together: the same commands and settings, on this machine."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from holon_actors import Curve
from holon_actors.cli.commands.keygen import command as keygen
from holon_actors.distributed import CoordinatorClient
from tests.deploy.deployed import (
    KUBERNETES,
    REPOSITORY,
    Document,
    container_of,
    environment_of,
    kustomization,
    workloads,
)
from tests.mesh.processes import START
from tests.support import web
from tests.support.ports import free_ports

COORDINATORS, WORKERS = workloads()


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
        for name in ("coordinator", "worker", "client"):
            keygen.main([str(folder / "keys"), "--name", name], standalone_mode=False)
        for each in kustomization()["secretGenerator"]:
            mount(folder / each["name"], [folder / file for file in each["files"]])

    def pick_ports(self) -> list[str]:
        """Choose a port for each coordinator, and return their addresses."""
        count, name = COORDINATORS["spec"]["replicas"], COORDINATORS["metadata"]["name"]
        self.ports = {f"{name}-{each}": port for each, port in enumerate(free_ports(count))}
        return [f"tcp://127.0.0.1:{port}" for port in self.ports.values()]

    def here(self, text: str, pod: str, folders: dict[str, Path]) -> str:
        """Return a setting as it is on this machine."""
        for name, port in self.ports.items():
            text = re.sub(rf"{name}\.[\w-]+:\d+", f"127.0.0.1:{port}", text)
        text = text.replace("0.0.0.0:7400", f"127.0.0.1:{self.ports.get(pod, 0)}")
        text = text.replace("0.0.0.0:8080", "127.0.0.1:0")
        for mounted, folder in folders.items():
            if f"{text}/".startswith(f"{mounted}/"):
                return f"{folder}{text.removeprefix(mounted)}"
        return text

    async def start(self, workload: Document, pod: str) -> tuple[Process, dict[str, Any]]:
        """Start the container of a pod. Returns it with what it has printed when it was up."""
        sources = {"flows": KUBERNETES, "data": self.folder / pod, "tmp": self.folder}
        for volume in workload["spec"]["template"]["spec"]["volumes"]:
            if "secret" in volume:
                sources[volume["name"]] = self.folder / volume["secret"]["secretName"]
        container = container_of(workload)
        folders = {each["mountPath"]: sources[each["name"]] for each in container["volumeMounts"]}
        values = environment_of(workload, pod)
        kept = {name: value for name, value in os.environ.items() if not name.startswith("HOLON")}
        paths = f"{REPOSITORY}:{REPOSITORY / 'transports'}"
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", START),
            *(self.here(each, pod, folders) for each in container["args"]),
            "--json",
            env=kept
            | {name: self.here(value, pod, folders) for name, value in values.items()}
            | {"PYTHONPATH": paths},
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
        )
        self.running.push_async_callback(ended, process)
        assert process.stdout is not None
        line = await process.stdout.readline()
        if not line:
            raise AssertionError((await process.communicate())[1].decode())
        return process, json.loads(line)


async def ended(process: Process) -> tuple[int | None, str]:
    """Ask a process to drain. Returns its exit code and its log."""
    if process.returncode is None:
        process.send_signal(signal.SIGTERM)
    _, errors = await process.communicate()
    return process.returncode, errors.decode()


async def test_a_job_runs_on_what_the_manifests_start(tmp_path: Path) -> None:
    async with AsyncExitStack() as running:
        deployed = Deployed(tmp_path, running)
        addresses = [f"{each}?peer=coordinator" for each in deployed.pick_ports()]
        starting = [deployed.start(COORDINATORS, pod) for pod in deployed.ports]
        pods = await asyncio.gather(*starting, deployed.start(WORKERS, "worker-x"))
        keys = Curve(tmp_path / "keys/client.key_secret", authorized=tmp_path / "holon-known-keys")
        async with CoordinatorClient(addresses, security=keys) as client:
            assert await client.execute("count_words", "a few words") == 3
        metric = metric_of_the_autoscaler()
        pages = [await asyncio.to_thread(web.get, f"{said['health']}/metrics") for _, said in pods]
        assert sum(f"\n{metric} 0\n" in text for _, text in pages) == 1  # the leader's
        for process, _ in reversed(pods):
            code, log = await ended(process)
            assert code == 0, log


def metric_of_the_autoscaler() -> str:
    """Return the name of the metric that decides how many workers there are."""
    text = (KUBERNETES / "worker.yaml").read_text()
    (name,) = re.findall(r"metric: { name: (\w+) }", text)
    return str(name)
