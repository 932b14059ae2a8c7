"""Measures what a large idle cluster costs its central process, and checks that it still works.

    python -m benchmarks.cluster_size workers 1000
    python -m benchmarks.cluster_size nodes 1000
    python -m benchmarks.cluster_size members 30

The *center* is a coordinator, a router or a seed, in this process. Its *peers* share a few child
processes, but each has an actor system and connections of its own.

`HEARTBEAT=4` in the environment sets all heartbeats to four seconds, for a machine that is too
small for the pings of all peers.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from holon_actors import ActorSystem, Coordinator, Engine, LinkDown, Worker, flow
from holon_actors.cli.servers.open_files import raise_open_files_limit
from holon_actors.mesh import MeshNode, Router, StaticDiscovery

_PEERS_PER_PROCESS = 250
_HEARTBEAT_S = float(os.environ.get("HEARTBEAT", "1"))
_SETTLE_S = 10.0
_IDLE_S = 10.0
_ANY_PORT = "tcp://127.0.0.1:0"


async def _start_peer(kind: str, name: str, center: str) -> ActorSystem:
    @flow
    async def who(seconds: float) -> str:
        await asyncio.sleep(seconds)
        return name

    bind = None if kind == "workers" else _ANY_PORT
    system = ActorSystem(name, bind=bind, heartbeat=_HEARTBEAT_S, attach=False)
    if kind == "workers":
        engine = Engine(max_concurrency=1, system=system)
        await Worker(flows=[who], join=[center], name=name, engine=engine, system=system).start()
    elif kind == "nodes":
        engine = Engine(system=system)
        await MeshNode("peer", flows=[who], instance=name, engine=engine, system=system).start()
    else:
        await system.cluster.join(center)
    return system


async def _run_peers(kind: str, first: int, stop: int, center: str) -> None:
    gc.disable()  # A collection would pause all peers of this process at once.
    for number in range(first, stop):
        system = await _start_peer(kind, f"peer-{number}", center)
        print(f"tcp://{system.endpoint}", flush=True)
        await asyncio.sleep(0)
    await asyncio.Event().wait()


@asynccontextmanager
async def _peers(kind: str, count: int, center: ActorSystem) -> AsyncIterator[list[str]]:
    """Start the peers, and yield their addresses."""
    processes = []
    urls = []
    try:
        for first in range(0, count, _PEERS_PER_PROCESS):
            stop = min(count, first + _PEERS_PER_PROCESS)
            arguments = (kind, str(first), str(stop), f"tcp://{center.endpoint}")
            process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "benchmarks.cluster_size",
                *arguments,
                stdout=asyncio.subprocess.PIPE,
            )
            processes.append(process)
            assert process.stdout is not None
            urls += [(await process.stdout.readline()).decode().strip() for _ in range(first, stop)]
        yield urls
    finally:
        for process in processes:
            process.kill()
            await process.communicate()


async def _measure_idle(center: ActorSystem) -> None:
    await asyncio.sleep(_SETTLE_S)
    lost_links: list[LinkDown] = []
    center.events.subscribe(LinkDown, lost_links.append)
    started_at = time.process_time()
    await asyncio.sleep(_IDLE_S)
    share = (time.process_time() - started_at) / _IDLE_S
    print(f"idle: {share:.0%} of a core, {len(lost_links)} lost links")


async def _measure(kind: str, count: int) -> None:
    async with ActorSystem("center", bind=_ANY_PORT, heartbeat=_HEARTBEAT_S) as center:
        if kind == "workers":
            async with Coordinator(system=center) as cluster, _peers(kind, count, center):
                await _measure_idle(center)
                names = await asyncio.gather(*(cluster.execute("who", 10) for _ in range(count)))
        elif kind == "nodes":
            async with (
                _peers(kind, count, center) as urls,
                Router(
                    discovery=StaticDiscovery(urls), strategy="round-robin", system=center
                ) as router,
            ):
                await _measure_idle(center)
                names = [await router.call("who", 0) for _ in range(3 * count)]
        else:
            async with _peers(kind, count - 1, center):
                await _measure_idle(center)
                names = [
                    member.name for member in center.cluster.members if member.state == "alive"
                ]
        print(f"{len(set(names))} of {count} {kind} have responded")


def main() -> None:
    """Measure, or with four arguments be a process of peers."""
    raise_open_files_limit()
    match sys.argv[1:]:
        case ["workers" | "nodes" | "members" as kind, count]:
            asyncio.run(_measure(kind, int(count)))
        case [kind, first, stop, center]:
            asyncio.run(_run_peers(kind, int(first), int(stop), center))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
