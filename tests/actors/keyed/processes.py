"""The programs of a real cluster with keyed actors: a voter or a host of counters.

Each life of an actor appends to a file of its key. That file is both its database and the record
from outside. A line has the event, the actor, the time and the total.
"""

import asyncio
import json
import os
import signal
import sys
import time
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from holon_actors import Actor, ActorSystem, Curve, handler


class Entry(NamedTuple):
    event: str  # "start", "add", "tick", "stop" or "save"
    actor: str
    at: float
    total: int


def read_entries(directory, key):
    path = Path(directory, key)
    lines = path.read_text().splitlines(keepends=True) if path.exists() else []
    return [Entry(*json.loads(line)) for line in lines if line.endswith("\n")]


class Counter(Actor):
    def __init__(self, key, directory):
        self.key = key
        self.directory = directory
        self.identity = f"{self.system.name}/{os.getpid()}/{self.ref.address.uid}"

    async def started(self):
        saves = [entry for entry in read_entries(self.directory, self.key) if entry.event == "save"]
        self.total = saves[-1].total if saves else 0
        self.append("start")
        self.schedule(1, Counter.tick(), every=1)
        yield
        self.append("stop")
        await asyncio.sleep(0.01)
        self.append("save")

    def append(self, event):
        line = json.dumps([event, self.identity, time.time(), self.total])
        with Path(self.directory, self.key).open("a") as file:
            file.write(line + "\n")

    @handler
    def tick(self) -> None:
        self.append("tick")

    @handler
    def add(self, amount: int) -> tuple[str, int]:
        self.total += amount
        self.append("add")
        return self.identity, self.total


@asynccontextmanager
async def hosting_counters(system, directory):
    if system.name.startswith("host"):
        system.cluster.host(Counter, directory)
    yield


async def run_node(name, port, seeds, directory, heartbeat, hosting=hosting_counters):
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    security = Curve(key=f"{directory}/keys/{name}.key_secret", authorized=f"{directory}/keys")
    bind = f"tcp://127.0.0.1:{port}"
    system = ActorSystem(name, bind=bind, security=security, heartbeat=heartbeat, attach=False)
    async with system:
        await system.cluster.join(seeds, timeout=60, voter=name.startswith("voter"))
        async with hosting(system, directory):
            print("ready", flush=True)  # noqa: T201
            await stopping.wait()
        await system.shutdown(60)


def main():
    asyncio.run(run_node(*json.loads(sys.argv[1])))
