"""A simulated cluster with keyed actors: its nodes, their faults, and the traffic among them."""

import asyncio
import contextlib
import math
from itertools import count, starmap

from holon_actors import Actor, ActorError, ClusterUnreachable
from holon_actors.testing import LinkProfile
from tests.actors.keyed.record import KEYS, Device, Record, pick

# Members are forgotten after an hour, and no longer gossiped after half of it. Here that is sooner.
FORGET_AFTER_S = 40
# A new voter may list a host whose leave it has missed. Until that one counts as down and its lease
# is revoked, a new host takes no keys, and the other hosts serve them.
FIRST_BID_MAX_S = 30


class Sink(Actor):
    def receive(self, page, sender):
        pass


class Site:
    """The nodes of one run. A node whose name starts with "voter" has that role."""

    def __init__(self, sim, *, idle_timeout=math.inf):
        self.sim = sim
        self.record = Record(sim)
        self.systems = {}  # The running members, by name.
        self.clients = {}  # The `ClusterClient` of each node that is no member.
        self.hosts = set()
        self.seeds = []  # The seeds with which the first voters have started.
        self.errors = []  # What the asks and sends of `talk` have raised.
        self.failed_calls = set()  # The source and the number of each of those.
        self.calls = []
        self._idle_timeout = idle_timeout
        self._numbers = count()
        self._talks = {}
        self._stopped_systems = set()
        self._background = []

    @property
    def voters(self):
        return [name for name in self.systems if name.startswith("voter")]

    def make_name(self, role):
        return f"{role}{next(self._numbers)}"

    async def form(self, voters=3, hosts=2, *, do_voters_host=False, are_all_seeds=False):
        """Start a cluster with a gateway, and let all keys have an actor."""
        names = [self.make_name("voter") for _ in range(voters)]
        self.seeds = names if are_all_seeds else names[:1]
        for name in names:
            await self.start(name, is_host=do_voters_host, seeds=self.seeds)
        await asyncio.gather(*(self.start(self.make_name("host")) for _ in range(hosts)))
        await self.start("gateway", is_host=False)
        await asyncio.sleep(1)
        await self.locate_all()

    async def start(self, name, *, is_host=True, seeds=None):
        """Start a node or restart a crashed one, and join it to the present voters."""
        is_restart = self.sim.nodes.get(name) == "crashed"
        system = self.sim.restart(name) if is_restart else self.sim.node(name)
        # Membership has started with these frozen settings, so a changed copy would not reach it.
        object.__setattr__(system.cluster._membership.settings, "forget_after_s", FORGET_AFTER_S)
        hosts_first = is_host and not is_restart and self.sim.draw("host before join", 3) == 0
        if hosts_first:
            system.cluster.host(Device, self.record, idle_timeout=self._idle_timeout)
        await self.join(system, seeds)
        if is_host and not hosts_first:
            system.cluster.host(Device, self.record, idle_timeout=self._idle_timeout)
        if is_host:
            self.hosts.add(name)
        self.systems[name] = system

    async def join(self, system, seeds=None):
        while True:
            urls = [f"sim://{seed}" for seed in seeds or self.voters]
            with contextlib.suppress(ClusterUnreachable):
                return await system.cluster.join(urls, voter=system.name.startswith("voter"))

    async def restart(self, name, *, is_crash, pause_s=1):
        """Stop a node, and start it again with its role and the first seeds."""
        is_host = name in self.hosts
        if is_crash:
            self.crash(name)
        else:
            await self.shut_down(name)
        await asyncio.sleep(pause_s)
        await self.start(name, is_host=is_host, seeds=self.seeds)

    async def shut_down(self, name):
        await self.end_talk(name)
        system = self.systems.pop(name)
        self.hosts.discard(name)
        self._stopped_systems.add(system)
        await system.shutdown(60, drain=self.sim.draw("drain", 2) == 1)
        self.sim.crash(name)

    def crash(self, name):
        self.record.crashed.add(self.systems.pop(name))
        self.hosts.discard(name)
        if name in self._talks:
            self._talks.pop(name).cancel()
        self.sim.crash(name)

    async def stand_still(self, name, seconds, *, is_frozen):
        """Freeze a node, or block its loop."""
        self.suspend(name, is_frozen=is_frozen)
        await asyncio.sleep(seconds)
        self.wake(name)

    def suspend(self, name, *, is_frozen):
        self.record.woken_at[self.sim.node(name)] = math.inf
        (self.sim.pause if is_frozen else self.sim.busy)(name)

    def wake(self, name):
        self.record.woken_at[self.sim.node(name)] = self.sim.time()
        self.sim.resume(name)

    async def flood(self, source, target, seconds):
        """Send twice as much from one node to another as their link carries."""
        self.sim.network.set_link(source, target, LinkProfile(bandwidth=2e5), one_way=True)
        sink = self.systems[source].ref(self.systems[target].spawn(Sink).address)
        for _ in range(int(seconds * 10)):
            sink.tell(bytes(40_000))
            await asyncio.sleep(0.1)

    def meanwhile(self, work):
        self._background.append(asyncio.ensure_future(work))

    async def wait_for_background(self):
        while self._background:
            await self._background.pop()

    # --- traffic ---

    def find_keys(self, name):
        """Return what gives a member or a client its references."""
        return self.clients.get(name) or self.systems[name].cluster

    def talk(self, *names):
        """Let nodes tell, send and ask at random, until `end_talk`."""
        for name in names:
            self._talks[name] = asyncio.create_task(self._talk(name))

    async def end_talk(self, *names):
        talks = [self._talks.pop(name) for name in names if name in self._talks]
        await asyncio.gather(*talks)

    async def _talk(self, name):
        sim = self.sim
        system = sim.node(name)
        keys = self.find_keys(name)
        source = f"{name}#{next(self._numbers)}"
        for number in count():
            if name not in self._talks:
                return
            if sim.nodes[name] != "up":
                await asyncio.sleep(0.05)
                continue
            ref = keys.ref(Device, pick(sim, "key", KEYS))
            work = pick(sim, "work", ("quick",) * 12 + ("slow", "ask", "stop"))
            message = Device.take(source, number, sim.time(), work)
            self.record.unhandled.add((source, number))
            verb = pick(sim, "verb", ("tell",) * 8 + ("send", "ask"))
            if verb == "tell":
                ref.tell(message)
            else:
                call = ref.send(message) if verb == "send" else ref.ask(message, 90)
                await self._wait_briefly(system, call, (source, number))
            await asyncio.sleep(pick(sim, "gap", (0, 0.001, 0.001, 0.01, 0.2, 0.6)))

    async def _wait_briefly(self, caller, call, message_id):
        """Let a call begin, and go on if it is slow. A key that waits must not end the traffic."""

        async def finish():
            try:
                await call
            except ActorError as error:
                if caller in self._stopped_systems:
                    # A node that shuts down ends its own open calls, so their hosts may skip them.
                    self.record.unhandled.discard(message_id)
                else:
                    self.errors.append(error)
                    self.failed_calls.add(message_id)

        task = asyncio.create_task(finish())
        await asyncio.wait([task], timeout=0.2)
        self.calls.append(task)

    # --- checks ---

    def ask_all(self, message, name="gateway", timeout=60, **options):
        keys = self.find_keys(name)
        asks = (keys.ref(Device, key).ask(message, timeout) for key in KEYS)
        return asyncio.gather(*asks, **options)

    async def count_all(self, name="gateway", work="quick"):
        """Let each key count one message. An ask may fail, as its host may be away."""
        source = f"{name}#{next(self._numbers)}"
        message = Device.take(source, 0, self.sim.time(), work)
        await self.ask_all(message, name, return_exceptions=True)

    async def send_to_all(self, name):
        """Send each key a message. Those whose `send` returns must be handled."""
        source = f"{name}#{next(self._numbers)}"
        cluster = self.systems[name].cluster

        async def send(number, key):
            message = Device.take(source, number, self.sim.time(), "quick")
            self.record.unhandled.add((source, number))
            try:
                await cluster.ref(Device, key).send(message)
            except ActorError:
                self.record.unhandled.discard((source, number))

        await asyncio.gather(*starmap(send, enumerate(KEYS)))

    async def locate_all(self, name="gateway", timeout=60):
        """Return the host of each key."""
        hosts = await self.ask_all(Device.locate(), name, timeout, return_exceptions=True)
        self.check()
        silent = [host for host in hosts if isinstance(host, Exception)]
        assert not silent, f"a key does not answer {name}: {silent[0]!r}"
        return hosts

    def check(self):
        assert not self.record.violations, self.record.violations[0]

    async def settle(self, seconds):
        """End the faults and the traffic. Then every key must answer every node from one host."""
        await self.wait_for_background()
        self.sim.network.calm()
        await asyncio.sleep(seconds)
        await self.end_talk(*self._talks)
        places = {tuple(await self.locate_all(name)) for name in [*self.systems, *self.clients]}
        assert len(places) == 1, f"the nodes find keys on different hosts: {places}"
        await self._check_all_hosts_serve()

    async def _check_all_hosts_serve(self):
        if await self._find_idle_hosts():
            await asyncio.sleep(FIRST_BID_MAX_S)
            idle_hosts = await self._find_idle_hosts()
            assert not idle_hosts, f"a host serves no key: {sorted(idle_hosts)}"

    async def _find_idle_hosts(self):
        cluster = self.systems["gateway"].cluster
        idle_hosts = set(self.hosts)
        for number in range(200):
            ref = cluster.ref(Device, f"probe-{number}")
            idle_hosts.discard(await ref.ask(Device.locate(), 60))
            if not idle_hosts:
                break
        return idle_hosts

    def check_no_actor_replaced(self):
        assert all(len(self.record.actors[key]) == 1 for key in KEYS), "state is lost"

    def check_old_actors_ended(self):
        """Suspended actors do no work, but they keep their locks and transactions."""
        for *old_actors, _ in self.record.actors.values():
            for device in old_actors:
                assert device.ref.has_stopped, f"the old actor of {device.key} is kept"

    def check_all_handled(self):
        assert not self.record.unhandled, f"messages are lost: {sorted(self.record.unhandled)[:3]}"

    async def check_nothing_lost(self):
        await asyncio.gather(*self.calls)
        assert not self.errors, f"a call has failed: {self.errors[0]!r}"
        self.check_all_handled()
        totals = await self.ask_all(Device.read_total())
        assert totals == [self.record.handled[key] for key in KEYS], "state is lost"
