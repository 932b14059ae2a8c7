"""Runs the pure cores of several nodes, without an event loop or a real membership.

Each node learns of the members late, at its own random times, and any node may be declared down
while it runs. So this tries views of the members that gossip would rarely produce. All messages
pass through `wire`.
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
END_S = 60


class Node:
    """One process. Each key of its shards has an actor, which takes a random time to stop."""

    def __init__(self, world, address):
        self.world = world
        self.me = NodeId(address, world.states[address][0])
        self.read_members()
        self.protocol = KeyedProtocol(TIMES, self.members, self, world.now)
        self.slots = {}  # The previous hosts that each name and key waits for.
        for name in NAMES:
            self.protocol.add_name(name).wants_to_host = world.rng.random() < 0.6

    def read_members(self):
        states = dict(self.world.states)
        voters = tuple(NodeId(one, states[one][0]) for one in VOTERS if states[one][1] == "alive")
        is_member = states[self.me.address] == (self.me.incarnation, "alive")
        self.members = Members(self.me, is_member, voters, voters, states, -math.inf)

    def is_up(self, address):
        return frozenset((self.me.address, address)) not in self.world.cuts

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
                    ownership.vacate(key)
                else:
                    self.slots[name, key] = ownership.list_previous_hosts(key, previous_hosts)

    def _finishes(self, previous_hosts):
        # A key that holds messages hands off only once its own actor has handled them.
        is_prompt = self.world.now > FAULTS_END_S + 10
        return not previous_hosts and (is_prompt or self.world.rng.random() < 0.1)

    def list_running(self):
        return [name_and_key for name_and_key, hosts in self.slots.items() if not hosts]


class World:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.now = 0.0
        self.states = dict.fromkeys(ADDRESSES, (1, "alive"))
        self.sessions = defaultdict(deque)
        self.cuts = set()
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

    def inject_fault(self):
        address, other = self.rng.sample(ADDRESSES, 2)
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
            if self.states[address][1] == "down":
                self.restart(address)
        for ownership in self.nodes["v0"].protocol.names.values():
            ownership.wants_to_host = True

    def advance(self, *, is_calm):
        self.now += STEP_S
        for node in self.rng.sample(list(self.nodes.values()), len(self.nodes)):
            is_connected = not any(node.me.address in pair for pair in self.cuts)
            if is_calm or (is_connected and self.rng.random() < 0.1):
                node.read_members()
            node.receive_some(1.0 if is_calm else 0.85)
            node.step()
            running = [key for one in self.nodes.values() for key in one.list_running()]
            assert len(running) == len(set(running)), f"a key runs twice at {self.now:.1f}"


def run_with_late_views(seed):
    """No key runs twice. After the faults, every node has a route to an actor of each key."""
    world = World(seed)
    while world.now < FAULTS_END_S:
        world.inject_fault()
        world.advance(is_calm=False)
    world.end_faults()
    while world.now < END_S:
        world.advance(is_calm=True)
    for node in world.nodes.values():
        for ownership in node.protocol.names.values():
            routes = ownership.list_routes(node.members)
            assert sum(routes.values()) == ALL_SHARDS, f"a key does not answer {node.me}"
    waiting = [key for node in world.nodes.values() for key, hosts in node.slots.items() if hosts]
    assert not waiting, "a key does not answer, as it waits for a handoff"
