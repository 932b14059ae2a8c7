"""Shared parts of the tests of durable jobs: engines on the nodes of a simulation."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
import functools
import inspect
import time
from collections import Counter
from typing import Any

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import Range, StoreFailure
from holon_actors.testing import Simulation

LEASE_S = 10.0


class World:
    """A simulated store, a client, and engines that can crash."""

    def __init__(self, sim):
        self.sim = sim
        self.client = DurableEngine(sim.store())
        self.ran = []  # name and input of each step that has begun
        self.keys = []  # and its idempotency key
        self.engines = {}

    @property
    def runs(self):
        return Counter(name for name, _ in self.ran)

    def step(self, name, result=None, *, seconds=0.0, failures=0, **options):
        """Return a step that takes some time, and fails at first. Its result is `result(input)`,
        or the input.
        """

        async def run(value: Any = None):
            self.ran.append((name, value))
            self.keys.append(flows.idempotency_key())
            attempt = self.runs[name]
            await asyncio.sleep(seconds)
            if attempt <= failures:
                raise ValueError(f"{name} failed")
            return value if result is None else result(value)

        return flow(run, name=name, **options)

    async def start(self, *registered, **options):
        """Start an engine on a new node, and return the name of the node."""
        name, started = f"node-{len(self.engines)}", asyncio.Event()

        async def start(system):
            engine = DurableEngine(self.sim.store(), registered, system=system, **options)
            self.engines[name] = engine
            await engine.start()
            started.set()

        self.engines[name] = None
        self.sim.node(name, start=start)
        await started.wait()
        return name

    async def stop(self, node, timeout=10.0):
        await self.engines[node].shutdown(timeout)

    async def replace(self, node, *registered, **options):
        """Crash an engine, and start another one."""
        self.sim.crash(node)
        return await self.start(*registered, **options)

    async def status(self, job):
        return (await self.client.describe(job.id)).info.status

    async def until(self, job, status):
        while await self.status(job) != status:
            await asyncio.sleep(0.05)

    async def until_ran(self, name, times=1):
        while self.runs[name] < times:
            await asyncio.sleep(0.01)

    async def steps(self, job):
        return [(each.name, each.status) for each in (await self.client.describe(job.id)).steps]


class StoreClock:
    """Lets the clock of a simulation's store jump. Create it before any engine."""

    def __init__(self, sim):
        self._store = sim.store()
        self._offset_s = 0.0
        true_time = self._store._clock
        self._store._clock = lambda: true_time() + self._offset_s

    def jump(self, seconds):
        # The simulation would otherwise renew the leases of idle engines for them.
        idlers = asyncio.get_running_loop().holon_idlers_of(self._store)
        idlers.wake_all()
        self._offset_s += seconds
        idlers.wake_all()  # This restarts the quiet period by the new time.


class CountingStore(MemoryStore):
    """Counts the commits, and the rows that reads return."""

    def __init__(self):
        super().__init__(time.time)
        self.commits = self.rows_read = 0
        self.commits_until_outage = None

    async def read(self, ranges, counted=()):
        snapshot = await super().read(ranges, counted)
        self.rows_read += sum(map(len, snapshot.rows))
        return snapshot

    async def commit(self, writes):
        if self.commits == self.commits_until_outage:
            raise StoreFailure("the disk is full")
        self.commits += 1
        return await super().commit(writes)


def active_keys(engine, name="Account"):
    """Return the keys of a name that an engine has in memory."""
    return set(engine._stored_calls.caller.find_system()._keyed_actors.names[name].host.slots)


async def all_rows(world):
    """Return the keys of all rows in the store."""
    (rows,) = (await world.sim.store().read([Range(b"", b"\xff")])).rows
    return [row.key for row in rows]


def simulated(test):
    """Run an async test in a simulation. Its first parameter is a `World`."""

    @functools.wraps(test)
    def run(*args, **kwargs):
        async def scenario(sim):
            await test(World(sim), *args, **kwargs)

        Simulation(seed=1, time_max=3_000).run(scenario)

    signature = inspect.signature(test)
    run.__signature__ = signature.replace(parameters=[*signature.parameters.values()][1:])
    del run.__wrapped__
    return run


def durable(function):
    """Return a durable function under the name that all its versions have."""
    return flow(function, durable=True, name="job")
