"""A program that hosts a meter, and answers one command for each line of its input.

Under the name "client", it only calls the meter.
"""

import asyncio
import json
import sys

from holon_actors import ActorSystem, ClusterClient
from tests.durable.stored.kit import Meter


async def answer(caller):
    while line := await asyncio.to_thread(sys.stdin.readline):
        key, cents = json.loads(line)
        meter = caller.ref(Meter, key)
        total = await meter.ask(Meter.add(cents), timeout=60)
        host = await meter.ask(Meter.locate(), timeout=60)
        sys.stdout.write(json.dumps([host, total]) + "\n")
        sys.stdout.flush()


async def serve(name, store, bind):
    if name == "client":
        async with ClusterClient(store=store) as client:
            await answer(client)
        return
    async with ActorSystem(name, bind=bind or None) as system:
        system.cluster.host(Meter, store=store)
        await answer(system.cluster)


def main():
    asyncio.run(serve(*sys.argv[1:]))
