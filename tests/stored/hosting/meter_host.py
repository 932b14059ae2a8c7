"""A program that hosts a meter, and answers one command for each line of its input.

A command has a key and its cents. It may also name payers, which all pay that to the key at once.
Under the name "client", it only calls the meter.
"""

import asyncio
import json
import sys

from holon_actors import ActorSystem, ClusterClient, transact
from tests.stored.kit import Meter


async def answer(caller):
    while line := await asyncio.to_thread(sys.stdin.readline):
        key, cents, *payers = json.loads(line)
        meter = caller.ref(Meter, key)
        credit = meter, Meter.add(cents)
        debits = [(caller.ref(Meter, payer), Meter.add(-cents)) for payer in payers]
        await asyncio.gather(*(transact(debit, credit, timeout=120) for debit in debits))
        total = await meter.ask(Meter.add(0 if payers else cents), timeout=60)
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
