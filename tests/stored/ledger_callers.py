"""A process that calls half of the `ledgers`, and follows their histories.

Each is a `ClusterClient`. The caller "client" finds the hosts in the store, and "seeded" has them
as its seeds. A caller reads the names of the methods of `Caller` from its input, one on each line,
and prints each result as a line of JSON.
"""

import asyncio
import json
import os
import random
import sys
from collections import Counter
from contextlib import suppress
from dataclasses import asdict
from itertools import count
from pathlib import Path

from holon_actors import ActorError, ClusterClient, Curve, Rejected, transact
from holon_actors.durable import StoreUnavailable
from tests.stored.ledger_record import Seen, Stored
from tests.stored.ledgers import KEYS, PURSES, Ledger, Purse

KEYS_OF_CALLER = {"seeded": KEYS[::2], "client": KEYS[1::2]}
PAUSE_S = 0.25  # A pace like this leaves the cores to the servers.
FAILURES = (ActorError, StoreUnavailable)


class Caller:
    def __init__(self, name, ledgers, purses):
        self.name = name
        self.ledgers = ledgers
        self.purses = purses
        self.transfer_count = 0
        self.transfer_numbers = count(1)
        self.seen = {key: Seen() for key in ledgers}
        self.hosts_by_key = {}
        self.outcomes = Counter()
        self.is_entering = True
        self.writers = []

    def start(self, tasks):
        self.writers = [tasks.create_task(self.keep_entering(key)) for key in self.ledgers]
        self.writers.append(tasks.create_task(self.keep_transferring()))
        self.writers.append(tasks.create_task(self.keep_crowding()))
        for key in self.ledgers:
            tasks.create_task(self.follow(key))

    async def keep_entering(self, key):
        """Enter the numbers of a key. Each third one has no id, and so gets only one attempt."""
        for number in count(1):
            if not self.is_entering:
                return
            self.seen[key].last_number = number
            if number % 3 == 0:
                await self.try_to_enter(key, number, has_id=False)
            else:
                await self.enter_with_id(key, number)
            if number % 9 == 0:
                # This duplicate comes some asks after its original, and so may reach a new host.
                await self.enter_with_id(key, number - 8)
            await asyncio.sleep(PAUSE_S)

    async def enter_with_id(self, key, number):
        while not await self.try_to_enter(key, number, has_id=True):  # noqa: ASYNC110
            await asyncio.sleep(PAUSE_S)

    async def try_to_enter(self, key, number, *, has_id):
        """Ask once, and return whether a reply has come."""
        ask_id = f"entry-{number}" if has_id else None
        try:
            receipt = await self.ledgers[key].ask(Ledger.enter(number), id=ask_id)
        except FAILURES as error:
            self.outcomes[type(error).__name__] += 1
            return False
        self.outcomes["replies"] += 1
        self.seen[key].receipts.append((number, receipt.position))
        if number == self.seen[key].last_number:  # A duplicate names the host of its original.
            self.hosts_by_key[key] = receipt.host
        return True

    async def keep_transferring(self):
        rng = random.Random(self.name)
        while self.is_entering:
            await self.transfer(*rng.sample(self.purses, 2), rng.randint(1, 15))

    async def keep_crowding(self):
        """Move cents between the first purse and all others at once, so that they share batches."""
        rng = random.Random(f"{self.name} crowd")
        hot, *others = self.purses
        while self.is_entering:
            pairs = [rng.sample([hot, other], 2) for other in others]
            await asyncio.gather(*(self.transfer(*pair, rng.randint(1, 15)) for pair in pairs))
            await asyncio.sleep(PAUSE_S)

    async def transfer(self, payer, payee, cents):
        """Repeat a transfer with its id, until it is made or refused."""
        asks = (payer, Purse.add(-cents)), (payee, Purse.add(cents))
        transfer_id = f"{self.name}-{next(self.transfer_numbers)}"
        while True:
            await asyncio.sleep(PAUSE_S / 5)
            with suppress(*FAILURES):
                with suppress(Rejected):
                    await transact(*asks, id=transfer_id)
                    self.transfer_count += 1
                return

    async def count_transfers(self):
        return {self.name: self.transfer_count}

    async def follow(self, key):
        async for position, event in self.ledgers[key].history(follow=True):
            self.seen[key].followed.append((position, event))

    async def forget_hosts(self):
        self.hosts_by_key.clear()

    async def get_hosts(self):
        return self.hosts_by_key

    async def get_outcomes(self):
        return self.outcomes

    async def rest(self):
        """Stop entering, once each ask with an id has its reply."""
        self.is_entering = False
        await asyncio.wait(self.writers)

    async def get_seen(self):
        return {key: asdict(seen) for key, seen in self.seen.items()}

    async def read_stored(self):
        stored = await asyncio.gather(*map(read_ledger, self.ledgers.values()))
        return dict(zip(self.ledgers, map(asdict, stored), strict=True))


async def read_ledger(ledger):
    while True:
        with suppress(*FAILURES):
            state = await ledger.ask(Ledger.read())
            return Stored(state, [tuple(entry) async for entry in ledger.history()])
        await asyncio.sleep(PAUSE_S)


async def serve(name, seeds, key_directory):
    security = Curve(Path(key_directory, f"{name}.key_secret"), authorized=key_directory)
    orders = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    origin = {"store": os.environ["LEDGERS_STORE"]} if name == "client" else {"seeds": seeds}
    async with ClusterClient(**origin, security=security) as cluster:
        ledgers = {key: cluster.ref(Ledger, key) for key in KEYS_OF_CALLER[name]}
        caller = Caller(name, ledgers, [cluster.ref(Purse, key) for key in PURSES])
        # An unexpected error of a writer or a follower ends the process, and so fails the test.
        async with asyncio.TaskGroup() as tasks:
            caller.start(tasks)
            print("null", flush=True)  # noqa: T201
            async for order in orders:
                result = await getattr(caller, order.decode().strip())()
                print(json.dumps(result), flush=True)  # noqa: T201


def main():
    asyncio.run(serve(*sys.argv[1:]))
