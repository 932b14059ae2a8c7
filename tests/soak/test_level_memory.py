"""A server, a mesh, a cluster and a node with actors run under a light and steady load, while
actors and connections come and go. After the warm-up, the memory of each process is level.

`make soak` does it for 20 minutes. `HOLON_SOAK_SECONDS=60` sets another time.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import psutil
import pytest

from holon_actors import ActorRef, ActorSystem, CoordinatorClient
from holon_actors.integrations.grpc import GrpcClient
from holon_actors.integrations.http import HttpCallError, HttpClient
from holon_actors.mesh import Router, StaticDiscovery
from tests.mesh.processes import REPOSITORY, started
from tests.support.soak import SOAK

SECONDS = float(os.environ.get("HOLON_SOAK_SECONDS") or (1200 if SOAK > 1 else 30 * max(SOAK, 1)))
ROUND_S = 0.5
ROUNDS_PER_VISIT = 10  # New clients connect after this many rounds, and leave after one.
# A process that kept the upload of each round would grow by over 150 MB in 20 minutes. The limit
# leaves room for the tables that are still filling, such as a coordinator's last 10,000 jobs.
UPLOAD = "x" * 100_000
GROWTH_MAX = 16 * 1024 * 1024
FLOWS = """
from holon_actors import flow

@flow
def measure(upload: str) -> int:
    return len(upload)

@flow
def parse(upload: str) -> int:
    raise ValueError("the upload is corrupt")

@flow
async def repeat(upload: str):
    for _ in range(3):
        yield upload
"""


class Server(NamedTuple):
    process: Process
    addresses: dict[str, Any]  # what it has printed when it was ready


class Clients(NamedTuple):
    http: HttpClient
    grpc: GrpcClient
    router: Router
    cluster: CoordinatorClient
    desk: ActorRef[Any]


@pytest.fixture
async def servers(tmp_path: Path) -> AsyncIterator[dict[str, Server]]:
    flows = tmp_path / "uploads.py"
    flows.write_text(FLOWS)
    servers: dict[str, Server] = {}
    log_readers = []

    async def add(name: str, process: Process) -> None:
        assert process.stdout is not None
        servers[name] = Server(process, {})
        if process.stderr is not None:  # A full pipe would block the process.
            log_readers.append(asyncio.create_task(process.stderr.read()))
        servers[name].addresses.update(json.loads(await process.stdout.readline()))

    node = ("--bind=tcp://127.0.0.1:0", "--heartbeat=30", "--json")
    try:
        await add("server", await started("serve", str(flows), "--http=0", "--grpc=0", "--json"))
        await add("mesh node", await started("node", str(flows), *node))
        await add("coordinator", await started("coordinator", *node))
        join = f"--join={servers['coordinator'].addresses['address']}"
        await add("worker", await started("worker", str(flows), join, "--heartbeat=30", "--json"))
        host = await asyncio.create_subprocess_exec(
            sys.executable,
            Path(__file__).with_name("session_host.py"),
            env=os.environ | {"PYTHONPATH": f"{REPOSITORY}:{REPOSITORY / 'transports'}"},
            stdin=DEVNULL,
            stdout=PIPE,
        )
        await add("actors", host)
        yield servers
    finally:
        for process, _ in servers.values():
            if process.returncode is None:
                process.kill()
        await asyncio.gather(*log_readers)
        for process, _ in servers.values():
            await process.communicate()


@asynccontextmanager
async def connect(servers: dict[str, Server]) -> AsyncIterator[Clients]:
    discovery = StaticDiscovery([servers["mesh node"].addresses["address"]])
    coordinator = servers["coordinator"].addresses["address"]
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        system = await enter(ActorSystem(heartbeat=30, ask_timeout=60))
        yield Clients(
            http=await enter(HttpClient(servers["server"].addresses["http"])),
            grpc=await enter(GrpcClient(servers["server"].addresses["grpc"])),
            router=await enter(Router(discovery=discovery, heartbeat=30)),
            cluster=await enter(CoordinatorClient(coordinator, heartbeat=30)),
            desk=system.ref(servers["actors"].addresses["address"]),
        )


async def run_round(clients: Clients) -> None:
    """Let each process handle an upload that succeeds, and one that fails."""
    size = len(UPLOAD)
    assert await clients.http.call("measure", UPLOAD) == size
    assert await clients.grpc.call("measure", {"upload": UPLOAD}) == size
    with pytest.raises(HttpCallError):
        await clients.http.call("parse", UPLOAD)

    assert await clients.router.call("measure", UPLOAD) == size
    async with aclosing(clients.router.stream("repeat", UPLOAD)) as items:
        assert await anext(items) == UPLOAD
    with pytest.raises(ValueError, match="corrupt"):
        await clients.router.call("parse", UPLOAD)

    assert await (await clients.cluster.submit("measure", UPLOAD)) == size
    with pytest.raises(ValueError, match="corrupt"):
        await clients.cluster.execute("parse", UPLOAD)

    session = await clients.desk.ask(UPLOAD.encode())
    assert await session.ask(False) == size
    session = await clients.desk.ask(UPLOAD.encode())
    with pytest.raises(ValueError, match="corrupt"):
        await session.ask(True)


@pytest.mark.full
@pytest.mark.timeout(300 + 2 * SECONDS)
async def test_the_memory_of_each_process_is_level_after_the_warm_up(
    servers: dict[str, Server],
) -> None:
    sizes: dict[str, list[int]] = {name: [] for name in servers}
    clock = asyncio.get_running_loop().time
    ends_at = clock() + SECONDS
    async with connect(servers) as regulars:
        while clock() < ends_at or len(sizes["server"]) < 5:
            for _ in range(ROUNDS_PER_VISIT):
                await asyncio.gather(run_round(regulars), asyncio.sleep(ROUND_S))
            async with connect(servers) as visitors:
                await run_round(visitors)
            for name, server in servers.items():
                sizes[name].append(psutil.Process(server.process.pid).memory_info().rss)

    # The first fifth of the run is the warm-up. The second one is compared with the last.
    fifth = len(sizes["server"]) // 5
    growth = {}
    for name, samples in sizes.items():
        warm_size = median(samples[fifth : 2 * fifth])
        growth[name] = median(samples[-fifth:]) - warm_size
        print(f"{name}: {warm_size / 1e6:.1f} MB, {growth[name] / 1e6:+.1f} MB")  # noqa: T201
    assert max(growth.values()) < GROWTH_MAX, growth
