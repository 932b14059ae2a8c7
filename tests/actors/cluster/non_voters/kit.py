"""A simulated cluster of both roles. The name of a voter starts with "voter"."""

import asyncio
import logging
from contextlib import suppress

from holon_actors import Actor, ClusterUnreachable, MemberEvent
from holon_actors.testing import Simulation


def names(prefix, count):
    return [f"{prefix}-{number}" for number in range(count)]


def states(system):
    return {member.name: member.state for member in system.cluster.members}


def simulated(test):
    """Run an async test, which takes a `Site`, in a simulation."""

    def run(caplog, monkeypatch):
        # This filter comes before that of the simulation, which drops all records.
        logger = logging.getLogger("holon_actors.remote")
        monkeypatch.setattr(logger, "filters", [caplog.handler.emit])
        Simulation(0, strategy="fifo").run(lambda sim: test(Site(sim, caplog)))

    return run


class Site:
    def __init__(self, sim, log=None):
        self.log = log
        self.sim = sim
        self.seeds = []
        self.unjoined = set()  # The nodes whose last join has failed.
        self.systems = {}  # The nodes that run or are frozen.
        self.actors = {}  # What each of them has in the group.
        self.events = []  # Each event, with the name of the node that has published it.

    async def form(self, voter_count, host_count):
        voters = names("voter", voter_count)
        hosts = names("host", host_count)
        self.seeds = [f"sim://{name}" for name in voters]
        await self.start(*voters)
        await self.start(*hosts)
        await self.agree()
        await asyncio.sleep(1)
        return voters, hosts

    def boot(self, name):
        system = self.sim.restart(name) if name in self.sim.nodes else self.sim.node(name)
        system.events.subscribe(MemberEvent, lambda event: self.events.append((name, event)))
        self.systems[name] = system
        self.actors[name] = []
        return system

    async def start(self, *new_names):
        for name in new_names:
            self.boot(name)
        await asyncio.gather(*map(self.join, new_names))

    async def join(self, name):
        self.unjoined.add(name)
        with suppress(ClusterUnreachable):
            await self.systems[name].cluster.join(self.seeds, voter=name.startswith("voter"))
            self.unjoined.discard(name)

    def crash(self, *lost_names):
        for name in lost_names:
            self.sim.crash(name)
            del self.systems[name], self.actors[name]

    async def stop(self, *stopped_names):
        await asyncio.gather(*(self.systems[name].shutdown() for name in stopped_names))
        self.crash(*stopped_names)

    def add_actor(self, name):
        system = self.systems[name]
        actor = system.spawn(Actor)
        system.cluster.groups.join("group", actor)
        self.actors[name].append(actor)

    def heal(self):
        self.sim.network.heal()
        for name in self.systems:
            self.sim.resume(name)

    def keeper_of(self, name):
        roster = self.systems[name].cluster._membership._roster_shell.core.roster
        return roster.rows[roster.me.keeper].name

    def subjects(self, kind, observers=None):
        """Return the members that events of a kind were about."""
        return {
            event.member.name
            for observer, event in self.events
            if isinstance(event, kind) and (observers is None or observer in observers)
        }

    def find_disagreement(self, without=()):
        systems = {name: system for name, system in self.systems.items() if name not in without}
        running = {
            member
            for name, system in systems.items()
            for member in system.cluster.members
            if member.name == name
        }
        added = {str(actor.address) for actors in self.actors.values() for actor in actors}
        for name, system in systems.items():
            members = [member for member in system.cluster.members if member.name not in without]
            present = {member for member in members if member.state in ("alive", "suspect")}
            if present != running:
                return f"the members of {name} differ by {sorted(map(str, present ^ running))}"
            listed = {str(ref.address) for ref in system.cluster.groups.members("group")}
            if listed != added:
                return f"the group of {name} differs by {sorted(listed ^ added)}"
        return None

    async def agree(self, within=5, without=()):
        """Wait until every node lists just the running nodes as alive, and just their actors. The
        nodes in `without` are ignored.
        """
        deadline = self.sim.time() + within
        while disagreement := self.find_disagreement(without):
            assert self.sim.time() < deadline, disagreement
            await asyncio.sleep(0.25)
