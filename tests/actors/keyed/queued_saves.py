"""A seeded property of last hooks that queue for one pool of connections, as saves usually do."""

import asyncio
import math

from holon_actors import Actor, handler
from tests.actors.keyed.record import pick

KEYS = [f"account-{number}" for number in range(240)]


class Database:
    """A pool with one connection. A caller gives up if it gets none within `timeout_s`."""

    def __init__(self, write_s, timeout_s):
        self.totals = {}
        self._connection = asyncio.Lock()
        self._write_s = write_s
        self._timeout_s = timeout_s

    async def save(self, key, total):
        async with asyncio.timeout(self._timeout_s), self._connection:
            await asyncio.sleep(self._write_s)
            self.totals[key] = total


class Account(Actor):
    def __init__(self, key, database):
        self.key = key
        self.database = database

    async def started(self):
        self.total = self.database.totals.get(self.key, 0)
        yield
        await self.database.save(self.key, self.total)

    @handler
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


async def saves_that_queue_are_not_lost(sim, changes=("join", "shutdown", "idleness")):
    """So many keys stop that their saves take longer than the default limit of one last hook."""
    change = pick(sim, "change", changes)
    # A pool's own timeout is safe only in a join, where a limited number of keys stop at once.
    pool_timeout_s = pick(sim, "pool timeout", (None, 15)) if change == "join" else None
    database = Database(pick(sim, "write", (0.15, 0.2)), pool_timeout_s)
    idle_timeout = 5 if change == "idleness" else math.inf
    voter = sim.node("voter")
    await voter.cluster.join("sim://voter")

    async def start_host(name):
        await sim.node(name).cluster.join("sim://voter", voter=False)
        sim.node(name).cluster.host(Account, database, idle_timeout=idle_timeout)

    def add_to_all(amount):
        refs = (voter.cluster.ref(Account, key) for key in KEYS)
        return asyncio.gather(*(ref.ask(Account.add(amount), 120) for ref in refs))

    await start_host("old")
    await add_to_all(1)
    if change == "shutdown":
        await sim.node("old").shutdown(120, drain=sim.draw("drain", 2) == 1)
    if change != "idleness":
        await start_host("new")
    await asyncio.sleep(pick(sim, "pause", (8, 30)))
    lost_count = (await add_to_all(0)).count(0)
    assert not lost_count, f"state is lost: {lost_count} saves were cancelled"
