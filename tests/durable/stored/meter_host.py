"""A program that hosts a meter, and answers one command for each line of its input."""

import asyncio
import json
import sys

from holon_actors import ActorSystem
from tests.durable.stored.kit import Meter


async def serve(name, store, bind):
    async with ActorSystem(name, bind=bind or None) as system:
        system.cluster.host(Meter, store=store)
        while line := await asyncio.to_thread(sys.stdin.readline):
            key, cents = json.loads(line)
            meter = system.cluster.ref(Meter, key)
            total = await meter.ask(Meter.add(cents), timeout=60)
            host = await meter.ask(Meter.locate(), timeout=60)
            sys.stdout.write(json.dumps([host, total]) + "\n")
            sys.stdout.flush()


def main():
    asyncio.run(serve(*sys.argv[1:]))
