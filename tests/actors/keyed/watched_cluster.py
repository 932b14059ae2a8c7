"""A cluster of a voter, a gateway and hosts, for the tests of what operators see."""

import asyncio
import inspect
from functools import partial, wraps

from holon_actors import Actor, ActorSystem, handler
from holon_actors.actors.admin import GetKeyed
from holon_actors.actors.admin.install import admin_of
from holon_actors.testing import Simulation
from tests.support.virtual_time import run_virtual

KEYS = [f"room-{number}" for number in range(12)]


class Room(Actor, shutdown=600):
    def __init__(self, key):
        self.key = key

    @handler
    def locate(self) -> str:
        return self.system.name

    @handler
    def say(self, text: str) -> None:
        pass

    @handler
    async def work(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class WatchedCluster:
    """The members "voter", "gateway", "east" and "west", of which none is a host at first."""

    def __init__(self, make_system, seed):
        self._make_system = make_system
        self._seed = seed
        self.systems = {}

    async def form(self):
        self.systems["voter"] = await self._make_system("voter").__aenter__()
        for name in ("gateway", "east", "west"):
            await self.join(name)
        await asyncio.sleep(2)

    async def join(self, name):
        system = self.systems[name] = self._make_system(name)
        await system.cluster.join(self._seed, voter=False)

    async def host(self, *names):
        """Let members host rooms, and wait until the shards have moved."""
        for name in names:
            self.systems[name].cluster.host(Room)
        await asyncio.sleep(2)

    def ref(self, key, caller="gateway"):
        return self.systems[caller].cluster.ref(Room, key)

    async def locate_all(self):
        return {key: await self.ref(key).ask(Room.locate()) for key in KEYS}

    async def survey(self, member, name=None, key=None, busiest=0):
        return await admin_of(self.systems[member]).ask(GetKeyed(name, key, 0.5, busiest=busiest))


async def _run_in_simulation(test, sim):
    cluster = WatchedCluster(sim.node, "sim://voter")
    cluster.sim = sim
    await cluster.form()
    await test(cluster)


async def _run_on_virtual_time(test):
    def make_system(name):
        return ActorSystem(name, bind=f"inproc://{name}")

    cluster = WatchedCluster(make_system, "inproc://voter")
    try:
        await cluster.form()
        await asyncio.sleep(8)  # A new cluster serves no key for seven heartbeats.
        await test(cluster)
    finally:
        for system in reversed(cluster.systems.values()):
            await system.shutdown()


def in_cluster(test):
    """Run a test with a simulated `WatchedCluster` as its first argument."""
    return _wrap(test, lambda body: Simulation(seed=1).run(partial(_run_in_simulation, body)))


def in_traceable_cluster(test):
    """Like `in_cluster`, with real systems on virtual time. Simulated actors record no spans."""
    return _wrap(test, lambda body: run_virtual(_run_on_virtual_time(body)))


def _wrap(test, run):
    @wraps(test)
    def run_test(**fixtures):
        run(partial(test, **fixtures))

    _, *fixture_parameters = inspect.signature(test).parameters.values()
    run_test.__signature__ = inspect.Signature(fixture_parameters)
    return run_test
