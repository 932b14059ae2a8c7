"""Small simulated clusters for tests that follow one story: actors that count, and their nodes."""

import asyncio
import math

from holon_actors import Actor, handler
from holon_actors.testing import Simulation

KEYS = [f"key-{number}" for number in range(12)]


class Tally(Actor):
    """Loads its total when it starts, and saves it after its `yield`."""

    def __init__(self, key, database):
        self.key = key
        self.database = database

    async def started(self):
        self.total = self.database.get(self.key, 0)
        yield
        await self.save()

    async def save(self):
        self.database[self.key] = self.total

    @handler
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    @handler
    def locate(self) -> str:
        return self.system.name


def simulate(main):
    return Simulation(seed=1, steps_max=10**8).run(main)


async def start_node(sim, name, voters, cls=None, *args, **options):
    """Start or restart a node, which votes if it is among `voters`, and hosts any `cls`."""
    system = sim.restart(name) if sim.nodes.get(name) == "crashed" else sim.node(name)
    await system.cluster.join([f"sim://{voter}" for voter in voters], 60, voter=name in voters)
    if cls is not None:
        system.cluster.host(cls, *args, name="Tally", **{"idle_timeout": math.inf, **options})
    return system


async def stop_node(sim, name):
    await sim.node(name).shutdown(30, drain=True)
    sim.crash(name)


def ask_all(system, message, keys=KEYS, timeout=60):
    return asyncio.gather(*(system.cluster.ref("Tally", key).ask(message, timeout) for key in keys))
