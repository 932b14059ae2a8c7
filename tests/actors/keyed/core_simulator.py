"""Runs the pure cores of several nodes, without an event loop or a real membership.

Each node learns of the members late, at its own random times, and any node may be declared down
while it runs. So this tries views of the members that gossip would rarely produce. All messages
pass through `wire`.

In half of the runs, a host freezes early in the faults. It wakes up once all have forgotten it.
"""

import math
import random
from collections import defaultdict, deque

from holon_actors.actors.keyed.core import wire
from holon_actors.actors.keyed.core.environment import Members, NodeId, Times
from holon_actors.actors.keyed.core.protocol import KeyedProtocol
from holon_actors.actors.keyed.core.shards import ALL_SHARDS, find_shard

TIMES = Times.derive(1.0)
VOTERS = ("v0", "v1", "v2")
ADDRESSES = (*VOTERS, "h0", "h1", "h2")
NAMES = ("Room", "Device")
KEYS = [f"key-{number}" for number in range(12)]
STEP_S = 0.2
FAULTS_END_S = 40
FORGET_S = 52
WAKE_S = 53
END_S = 60
SETTLE_S = 15  # A run in which a host wakes up takes this much longer.
SLEEPER = "h0"


class Node:
    """One process. Each key of its shards has an actor, which takes a random time to stop."""

    def __init__(self, world, address):
        self.world = world
        self.me = NodeId(address, world.states[address][0])
        self.read_members()
        self.protocol = KeyedProtocol(TIMES, self.members, self, world.now)
        self.slots = {}  # The previous hosts that each name and key waits for.
        self.actors = {}  # An object that stands for the actor of each running name and key.
        self.has_been_frozen = False
        for name in NAMES:
            self.protocol.add_name(name).wants_to_host = world.rng.random() < 0.6

    def read_members(self):
        states = dict(self.world.states)
        voters = tuple(NodeId(one, states[one][0]) for one in VOTERS if states[one][1] == "alive")
        is_member = states[self.me.address] == (self.me.incarnation, "alive")
        self.members = Members(self.me, is_member, voters, voters, states, -math.inf)

    def get_heartbeat_s(self, address):
        return None

    def is_up(self, address):
        pair = frozenset((self.me.address, address))
        return pair not in self.world.cuts and self.world.frozen not in pair

    def is_busy(self, address):
        return False

    def get_heard_at(self, address):
        return self.world.now if self.is_up(address) else -math.inf

    get_confirmed_at = get_heard_at

    def send(self, recipient, message):
        assert self.is_up(recipient.address)
        packet = (self.me, recipient, wire.pack(message))
        self.world.sessions[self.me.address, recipient.address].append(packet)

    def receive_some(self, chance):
        for address in ADDRESSES:
            session = self.world.sessions[address, self.me.address]
            while session and self.world.rng.random() < chance:
                source, recipient, packed = session.popleft()
                if recipient != self.me:
                    continue
                message = wire.unpack(packed)
                reply = self.protocol.receive(source, message, self.members, self.world.now)
                if reply is not None:
                    self.send(source, reply)

    def step(self):
        effects = self.protocol.step(self.members, self.world.now)
        for recipient, message in effects.send:
            self.send(recipient, message)
        for name, ownership in self.protocol.names.items():
            for key in KEYS:
                is_accepted = ownership.accepting >> find_shard(key) & 1
                previous_hosts = self.slots.get((name, key))
                if previous_hosts is None and is_accepted:
                    self.slots[name, key] = ownership.occupy(key)
                elif previous_hosts is None:
                    continue
                elif effects.fence or (not is_accepted and self._finishes(previous_hosts)):
                    del self.slots[name, key]
                    self.actors.pop((name, key), None)
                    ownership.vacate(key)
                else:
                    self.slots[name, key] = ownership.list_previous_hosts(key, previous_hosts)
        if effects.must_rejoin:
            self.world.restart(self.me.address)

    def _finishes(self, previous_hosts):
        # A key that holds messages hands off only once its own actor has handled them.
        is_prompt = self.world.now > FAULTS_END_S + 10
        return not previous_hosts and (is_prompt or self.world.rng.random() < 0.1)

    def check_actors(self):
        """Start the actors that wait for no host. Each must be the latest one of its key."""
        if self.has_been_frozen and self.world.now >= self.protocol.lease.steps_until:
            return  # Its actors are suspended.
        for slot, previous_hosts in self.slots.items():
            if previous_hosts:
                continue
            if slot not in self.actors:
                self.actors[slot] = self.world.latest_actors[slot] = object()
            is_latest = self.actors[slot] is self.world.latest_actors[slot]
            assert is_latest, f"a key runs twice at {self.world.now:.1f}"


class World:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.now = 0.0
        self.states = dict.fromkeys(ADDRESSES, (1, "alive"))
        self.sessions = defaultdict(deque)
        self.cuts = set()
        self.frozen = None  # The address of the node that stands still.
        self.latest_actors = {}
        self.nodes = {address: Node(self, address) for address in ADDRESSES}
        self._voter_may_fail_at = 0.0

    def end_session(self, one, other):
        for source, target in ((one, other), (other, one)):
            self.sessions[source, target].clear()
            self.nodes[source].protocol.lose_link(target, self.now)

    def cut(self, one, others):
        for other in others:
            self.cuts.add(frozenset((one, other)))
            self.end_session(one, other)

    def restart(self, address):
        self.states[address] = (self.states[address][0] + 1, "alive")
        self.nodes[address] = Node(self, address)
        for other in ADDRESSES:
            self.end_session(address, other)

    def freeze(self, address):
        self.frozen = address
        self.nodes[address].has_been_frozen = True
        self.states[address] = (self.states[address][0], "down")
        for other in ADDRESSES:
            self.end_session(address, other)

    def forget_frozen(self):
        del self.states[self.frozen]

    def wake_frozen(self):
        """Let the node return. As no member remembers it, it keeps its incarnation."""
        self.states[self.frozen] = (self.nodes[self.frozen].me.incarnation, "alive")
        self.frozen = None

    def inject_fault(self):
        address, other = self.rng.sample([one for one in ADDRESSES if one != self.frozen], 2)
        fault = self.rng.randrange(40)
        # The majorities of all views must overlap, so voters fail one at a time.
        may_fail = address not in VOTERS or self.now > self._voter_may_fail_at
        if fault < 4:
            self.nodes[address].protocol.names[self.rng.choice(NAMES)].wants_to_host ^= True
        elif fault == 4:
            self.cut(address, [one for one in ADDRESSES if one != address])
        elif fault == 5:
            self.cut(address, [other])
        elif fault == 6:
            self.end_session(address, other)
        elif fault == 7:
            self.cuts.clear()
        elif fault == 8 and may_fail:
            self.states[address] = (self.states[address][0], "down")
        elif fault == 9 and may_fail:
            self.restart(address)
        if fault in (8, 9) and may_fail and address in VOTERS:
            self._voter_may_fail_at = math.inf if fault == 8 else self.now + 15

    def end_faults(self):
        self.cuts.clear()
        for address in ADDRESSES:
            if self.states[address][1] == "down" and address != self.frozen:
                self.restart(address)
        for ownership in self.nodes["v0"].protocol.names.values():
            ownership.wants_to_host = True

    def advance(self, *, is_calm):
        self.now += STEP_S
        for node in self.rng.sample(list(self.nodes.values()), len(self.nodes)):
            if node.me.address == self.frozen:
                continue
            is_connected = not any(node.me.address in pair for pair in self.cuts)
            if is_calm or (is_connected and self.rng.random() < 0.1):
                node.read_members()
            node.receive_some(1.0 if is_calm else 0.85)
            node.step()
            node.check_actors()
        for node in self.nodes.values():
            node.check_actors()

    def run_faults(self, until_s):
        while self.now < until_s:
            self.inject_fault()
            self.advance(is_calm=False)

    def run_calmly(self, until_s):
        while self.now < until_s:
            self.advance(is_calm=True)


def run_with_late_views(seed):
    """No key runs twice. After the faults, every node has a route to an actor of each key."""
    world = World(seed)
    if world.rng.random() < 0.5:
        world.run_calmly(5)  # The host needs actors, and few start during the faults.
        world.run_faults(world.rng.uniform(5, 9))
        world.freeze(SLEEPER)
    world.run_faults(FAULTS_END_S)
    world.end_faults()
    if world.frozen is None:
        world.run_calmly(END_S)
    else:
        world.run_calmly(FORGET_S)
        world.forget_frozen()
        world.run_calmly(WAKE_S)
        world.wake_frozen()
        world.run_calmly(END_S + SETTLE_S)
    for node in world.nodes.values():
        for ownership in node.protocol.names.values():
            routes = ownership.list_routes(node.members)
            assert sum(routes.values()) == ALL_SHARDS, f"a key does not answer {node.me}"
    waiting = [key for node in world.nodes.values() for key, hosts in node.slots.items() if hosts]
    assert not waiting, "a key does not answer, as it waits for a handoff"
