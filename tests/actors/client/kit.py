"""A simulated cluster that hosts `Log`, with a client, and a way to run a program with one."""

import asyncio
import contextlib
import inspect
import logging
import subprocess
import sys
from functools import wraps

from holon_actors import ClusterClient, DeadLetter
from holon_actors.testing import Simulation
from tests.actors.client.log import Log
from tests.support.last_release import THIS_VERSION

KEYS = [f"log-{number}" for number in range(12)]


class SimulatedCluster:
    """The node "voter", the hosts "east" and "west", and a client on the node "web"."""

    def __init__(self, sim, warnings):
        self.sim = sim
        self.warnings = warnings
        self.dead_letters = []
        self.keys = self.add_client("web")
        sim.node("web").events.subscribe(DeadLetter, self.dead_letters.append)

    def add_client(self, name, seeds="sim://voter"):
        return ClusterClient(seeds, system=self.sim.node(name, bind=None))

    async def add_host(self, name):
        system = self.sim.node(name)
        await system.cluster.join("sim://voter", voter=False)
        system.cluster.host(Log)

    async def locate_all(self, keys=None, timeout=None):
        refs = [(keys or self.keys).ref(Log, key) for key in KEYS]
        return await asyncio.gather(*(ref.ask(Log.locate(), timeout) for ref in refs))

    async def find_key_on(self, host):
        return KEYS[(await self.locate_all()).index(host)]

    def list_peers(self, name):
        """Return the names of the nodes that a node has a session with."""
        peers = (link.session.peer for link in self.sim.node(name)._remote.conversations())
        return sorted(peer.name for peer in peers if peer is not None)


@contextlib.contextmanager
def collecting_warnings():
    """Yield the list of Holon's warnings. A simulation would mute a filter that came later."""
    warnings = []

    def collect(record):
        if record.levelno >= logging.WARNING:
            warnings.append(record.getMessage())
        return True

    loggers = [logging.getLogger(name) for name in ("holon_actors", "holon_actors.remote")]
    for logger in loggers:
        logger.addFilter(collect)
    try:
        yield warnings
    finally:
        for logger in loggers:
            logger.removeFilter(collect)


def in_cluster(test):
    """Run a test with a `SimulatedCluster` as its first argument."""

    @wraps(test)
    def run_test(**fixtures):
        async def main(sim):
            cluster = SimulatedCluster(sim, warnings)
            sim.node("voter")
            for name in ("east", "west"):
                await cluster.add_host(name)
            await asyncio.sleep(10)
            await test(cluster, **fixtures)

        with collecting_warnings() as warnings:
            Simulation(seed=1, steps_max=10**7).run(main)

    _, *fixture_parameters = inspect.signature(test).parameters.values()
    run_test.__signature__ = inspect.Signature(fixture_parameters)
    return run_test


def run_python(seed, *arguments):
    environment = THIS_VERSION.environment | {"SEED": seed}
    return subprocess.run(
        [sys.executable, *arguments],
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
