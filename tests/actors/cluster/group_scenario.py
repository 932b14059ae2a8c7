"""A seeded scenario for the groups of a cluster: nodes change their groups, join, leave, shut down,
crash, freeze, restart and are cut off. A model has the memberships that each node has made.
"""

import asyncio
import contextlib

from holon_actors import Actor, ClusterUnreachable, GroupJoined, GroupLeft

NODES = ("a", "b", "c", "d")
GROUPS = ("red", "green")
SETTLE_S = 40
LOSS_S = 3
CONGESTED_LOSS_S = 5  # A packet that arrives late makes its link count as congested.
PAUSES_S = (0, 0, 0, 0.001, 0.001, 0.01, 0.05, 0.1, 0.3, 0.3, 2, 2, 9)


class Idle(Actor):
    def receive(self, message, sender):
        return message


class Listener(Actor):
    """Keeps `view` as the notifications describe it."""

    def __init__(self, view, complaints):
        self.view, self.complaints = view, complaints

    def receive(self, message, sender):
        entry = (message.group, str(message.ref.address))
        if (entry in self.view) != isinstance(message, GroupLeft):
            self.complaints.append(message)
        (self.view.add if isinstance(message, GroupJoined) else self.view.discard)(entry)


def view_of(system):
    groups = system.cluster.groups
    listed = [(name, str(ref.address)) for name in GROUPS for ref in groups.members(name)]
    assert len(listed) == len(set(listed)), f"{system.name} lists a member twice"
    assert groups.names() == sorted({name for name, _ in listed}), "an empty group is listed"
    return set(listed)


class World:
    def __init__(self, sim):
        self.sim = sim
        self.systems = {}  # the nodes that run or are frozen
        self.actors = {}
        self.made = {}  # by node
        self.doubtful = set()  # made for an actor of another node, which may have been down since
        self.heard = {}
        self.complaints = []
        self.outside = set()  # nodes that have left

    def pick(self, label, choices):
        choices = sorted(choices)
        return choices[self.sim.draw(label, len(choices))] if choices else None

    def running(self):
        return [name for name in self.systems if self.sim.nodes[name] == "up"]

    async def start(self, name):
        system = self.sim.restart(name) if name in self.sim.nodes else self.sim.node(name)
        self.systems[name], self.made[name], self.heard[name] = system, set(), set()
        self.outside.add(name)
        listener = system.spawn(Listener, self.heard[name], self.complaints)
        for group in GROUPS:
            system.cluster.groups.subscribe(group, listener)
        await self.enter(name)

    async def enter(self, name):
        self.outside.discard(name)
        seeds = [f"sim://{other}" for other in self.systems if other not in self.outside]
        with contextlib.suppress(ClusterUnreachable):
            await self.systems[name].cluster.join(seeds, timeout=2)

    def end_actors(self, addresses):
        for address in addresses:
            del self.actors[address]
        for made in self.made.values():
            made -= {entry for entry in made if entry[1] not in self.actors}

    def forget(self, name):
        del self.systems[name], self.made[name], self.heard[name]
        self.outside.discard(name)
        self.end_actors([address for address, (at, _) in self.actors.items() if at == name])

    # --- the steps ---

    async def add_new_actor(self, name):
        ref = self.systems[name].spawn(Idle)
        self.actors[str(ref.address)] = (name, ref)
        self.add(name, str(ref.address))

    async def add_any_actor(self, name):
        if address := self.pick("actor", self.actors):
            self.add(name, address)

    def add(self, name, address):
        system, group = self.systems[name], self.pick("group", GROUPS)
        system.cluster.groups.join(group, system.ref(address))
        self.made[name].add((group, address))
        if self.actors[address][0] != name:
            self.doubtful.add((name, group, address))

    async def remove_actor(self, name):
        any_entry = self.sim.draw("of another node", 4) == 3
        if entry := self.pick(
            "entry", set().union(*self.made.values()) if any_entry else self.made[name]
        ):
            system = self.systems[name]
            system.cluster.groups.leave(entry[0], system.ref(entry[1]))
            self.made[name].discard(entry)

    async def stop_actor(self, name):
        own = [address for address, (at, _) in self.actors.items() if at == name]
        if address := self.pick("actor", own):
            self.actors[address][1].stop()
            self.end_actors([address])

    async def start_node(self, _name):
        if name := self.pick("node", set(NODES) - set(self.systems)):
            await self.start(name)

    async def leave_or_join(self, name):
        if name in self.outside:
            await self.enter(name)
        else:
            self.outside.add(name)
            await self.systems[name].cluster.leave(timeout=1)

    async def crash(self, name):
        if len(self.systems) > 1:
            self.sim.crash(name)
            self.forget(name)

    async def shut_down(self, name):
        if len(self.systems) > 1:
            await self.systems[name].shutdown()
            await self.crash(name)

    async def freeze(self, name):
        (self.sim.pause if self.sim.draw("busy", 2) == 0 else self.sim.busy)(name)

    async def cut_off(self, name):
        others = set(self.sim.nodes) - {name}
        if others:
            self.sim.network.partition({name}, {self.pick("other", others)})

    async def isolate(self, name):
        """Check that a node that reaches no other one keeps only its own memberships."""
        others = set(self.sim.nodes) - {name}
        if others:
            self.sim.network.partition({name}, others)
            await asyncio.sleep(CONGESTED_LOSS_S + 2)
            stale = view_of(self.systems[name]) - self.made[name]
            assert not stale, f"{name} is cut off, and still lists {sorted(stale)}"

    async def heal(self, _name=None):
        self.sim.network.heal()
        for name in self.systems:
            self.sim.resume(name)

    async def step(self):
        changes = (self.add_new_actor, self.add_any_actor, self.remove_actor, self.stop_actor)
        faults = (self.crash, self.shut_down, self.freeze, self.cut_off, self.isolate)
        steps = (self.add_new_actor, *changes * 2, *faults, self.leave_or_join)
        steps += (self.start_node, self.heal) * 2
        name = self.pick("node", self.running())
        await (steps[self.sim.draw("step", len(steps))] if name else self.heal)(name)
        await asyncio.sleep(PAUSES_S[self.sim.draw("pause", len(PAUSES_S))])

    # --- the end ---

    def disagreement(self):
        """Describe how the views differ from the model, or return None."""
        inside = [name for name in self.systems if name not in self.outside]
        views = {name: view_of(system) for name, system in self.systems.items()}
        for name, view in views.items():
            owners = inside if name in inside else [name]
            made = {(owner, *entry) for owner in owners for entry in self.made[owner]}
            if stale := view - {each[1:] for each in made}:
                return f"{name} still lists {sorted(stale)}"
            if missing := {each[1:] for each in made - self.doubtful} - view:
                return f"{name} misses {sorted(missing)}"
            if view != views[owners[0]]:
                return f"the views of {name} and {owners[0]} differ"
            if view != self.heard[name]:
                return f"the subscriber of {name} has missed a notification"
        return None

    async def settle(self):
        await self.heal()
        inside = sorted(set(self.systems) - self.outside)
        for name in inside[1:]:  # a join during the faults may have formed a second cluster
            await self.systems[name].cluster.join(f"sim://{inside[0]}", timeout=SETTLE_S)
        await asyncio.sleep(LOSS_S)
        for _ in range(SETTLE_S):
            if self.disagreement() is None:
                break
            await asyncio.sleep(1)
        assert (found := self.disagreement()) is None, found
        assert not self.complaints, f"repeated notifications: {self.complaints}"


async def scenario(sim):
    world = World(sim)
    for name in NODES[: 2 + sim.draw("nodes", 3)]:
        await world.start(name)
        await world.add_new_actor(name)
    for _ in range(1 + sim.draw("steps", 20)):
        await world.step()
    await world.settle()
