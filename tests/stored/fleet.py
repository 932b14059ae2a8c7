"""Simulated hosts of stored actors and entities, their callers, and the faults that happen to them.

The seed chooses how the hosts find each other, and whether each one hosts a `StoredActor` with
`cluster.host` or with its engine.
"""

# ruff: noqa: ASYNC110  # the time is virtual

import asyncio
import logging
import re
from collections import defaultdict
from contextlib import ExitStack, suppress
from contextvars import copy_context
from itertools import count
from unittest import mock

from holon_actors import ActorError, ClusterClient
from holon_actors.durable import DurableEngine, Entity, StoreUnavailable
from holon_actors.persistence.connection import connect
from holon_actors.persistence.rows import Name
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.stored.states.table_reading import read_whole_state
from holon_actors.stored.writes.loading import read_keys
from holon_actors.testing import Constant, StoreProfile
from holon_actors.testing.delays import Exponential
from tests.durable.kit import StoreClock
from tests.durable.simulation.referee import filtering_the_log

PLANNED_FAULTS = ("deploy", "engine restart", "no host")
ENDS = ("crash", "power cut", "late commit", "hurried deploy")
INTERRUPTIONS = ("freeze", "blocked loop", "split", "cut links", "cut off", "flaky link")
HOST_FAULTS = (*PLANNED_FAULTS, *ENDS, *INTERRUPTIONS)
STORE_FAULTS = ("outage", "held store", "slow store", "unanswered commits", "store down")
FAULTS = (*HOST_FAULTS, *STORE_FAULTS, "script")

EXPECTED_ERRORS = (ActorError, TimeoutError, StoreUnavailable)
LEASE_S = 2.0  # That of the jobs.
RETENTION_S = 3_600

# Any other error in the log is a violation.
_EXPECTED_LOG = re.compile("is a dead letter|has lost .* keys of|takes no keys of")


def pick(sim, label, options):
    return options[sim.draw(label, len(options))]


async def read_fields(connection, cls, key):
    """Return the fields of a key's stored state, with all its entries, or those of the default."""
    name = Name(cls.__name__, key)
    (read,) = await read_keys(connection, [name])
    whole = await read_whole_state(connection, name, *read.decode(name, connection)[1])
    codec = make_codec(cls)
    if not whole.version:
        return vars(codec.new_state().state)
    return vars(codec.load(name, whole.data, whole.version, open_dict=whole.open_dict).state)


class Host:
    """One process. It has an engine, unless that would have nothing to do."""

    def __init__(self, system, engine):
        self.system = system
        self.engine = engine
        self._context = copy_context()  # This ties a task to the node.

    def start_task(self, work):
        return asyncio.get_running_loop().create_task(work, context=self._context.copy())

    async def start_engine(self):
        while self.engine is not None and self.engine.state != "running":
            with suppress(StoreUnavailable):
                await self.engine.start()

    async def stop_engine(self, timeout_s=10):
        if self.engine is not None:
            await self.start_task(self.engine.shutdown(timeout_s))


class Fleet(ExitStack):
    """All nodes of one run. Within its `with` block, it watches the log."""

    def __init__(self, sim, faults=(), **choices):
        """`choices` fixes what the seed would choose: see the labels of `choose`."""
        super().__init__()
        self.sim = sim
        self.faults = faults
        self.classes = []  # Each host that starts gets these, and `flows`.
        self.flows = []
        self.hosts = {}  # Those that have started and not ended, by name.
        self.losses = defaultdict(list)  # By host: from when until when a fault has hit it.
        self.problems = []
        self.is_over = False
        self.call_on_host = None  # If this is set, each host runs it with its `Host`.
        self.clock = StoreClock(sim)
        self.store = connect(sim.store())
        self.rows = sim.store().table.rows
        self._choices = choices
        self._links = self.choose("links", "cluster", "cluster", "bind", "bind", "no bind")
        self._max_active = self.choose("max_active", 100, 100, 2, 1)
        self._free_hosts = []  # No fault of a host is going on at these.
        self._numbers = count()
        self._usual_profile = StoreProfile(delay=Constant(self.choose("delay", 0.002, 0.05)))
        sim.store().profile = self._usual_profile
        self.enter_context(filtering_the_log(self._note_log_record))
        self._add_callers()

    def choose(self, label, *options):
        return self._choices[label] if label in self._choices else pick(self.sim, label, options)

    def pick(self, *options):
        return pick(self.sim, "fleet", options)

    def patch(self, owner, name, value):
        """Set an attribute for this run. An engine gives a constructor no arguments."""
        self.enter_context(mock.patch.object(owner, name, value))

    def require(self, condition, text):
        if not condition:
            self.problems.append(f"at {self.sim.time():.3f} s: {text}")

    def check(self):
        assert not self.problems, self.problems[0]

    def _note_log_record(self, record):
        is_error = record.levelno >= logging.ERROR and record.funcName != "job_failed"
        if is_error and not _EXPECTED_LOG.search(record.getMessage()):
            self.require(False, f"an error was logged: {logging.Formatter().format(record)}")
        return True

    # --- callers ---

    def _add_callers(self):
        sim = self.sim
        self._voter = sim.node("caller") if self._links == "cluster" else None
        self.client = ClusterClient(store=sim.store(), system=sim.node("client", bind=None))
        self.engine = DurableEngine(sim.store(), system=sim.node("app"), retention=RETENTION_S)
        self.callers = [self.client, self.engine]
        if self._voter is not None:
            self.callers.append(self._voter.cluster)

    def ref(self, cls, key):
        """Return a reference of any caller that no fault ends."""
        return pick(self.sim, "caller", self.callers).ref(cls, key)

    # --- hosts ---

    async def start(self, classes, flows=()):
        """Start the hosts, and for flows also a worker that hosts nothing."""
        self.classes = classes
        self.flows = flows
        idle_timeout_s = self.choose("idle_timeout", 120, 120, 0.5, 0.1)
        for cls in classes:
            self.patch(cls, "_holon_idle_timeout_s", idle_timeout_s)
        if flows:
            self.sim.node("worker", start=lambda system: self._make_engine(system, []).start())
        self._free_hosts = [self.add_host() for _ in range(self.choose("hosts", 2, 3))]
        for name in self._free_hosts:
            await self.wait_for_host(name)
        await asyncio.sleep(2)

    def _make_engine(self, system, classes):
        options = {"lease": LEASE_S, "retention": RETENTION_S, "max_active": self._max_active}
        store = self.sim.store()
        return DurableEngine(store, self.flows, system=system, entities=classes, **options)

    def add_host(self, *, is_script=False):
        name = f"host-{next(self._numbers)}"
        has_no_bind = is_script or self._links == "no bind"

        async def start(system):
            if self._voter is not None and not is_script:
                await system.cluster.join("sim://caller", voter=False, timeout=300)
            await self._run_host(name, system)

        self.sim.node(name, start=start, **({"bind": None} if has_no_bind else {}))
        self.sim.skew(name, drift=self.choose("drift", 0, -0.04, 0.04))
        return name

    async def _run_host(self, name, system):
        uses_engine = self.choose("uses_engine", False, True)
        own_classes = [cls for cls in self.classes if uses_engine or issubclass(cls, Entity)]
        for cls in self.classes:
            if cls not in own_classes:
                system.cluster.host(cls, store=self.sim.store(), max_active=self._max_active)
        has_work = own_classes or self.flows
        host = Host(system, self._make_engine(system, own_classes) if has_work else None)
        await host.start_engine()
        self.hosts[name] = host
        if self.call_on_host is not None:
            await self.call_on_host(host)

    async def wait_for_host(self, name):
        async with asyncio.timeout(300):
            while name not in self.hosts:
                await asyncio.sleep(0.05)
        return self.hosts[name]

    def crash(self, name):
        self.hosts.pop(name, None)
        self.sim.crash(name)

    async def stop(self, name, timeout_s=10):
        host = await self.wait_for_host(name)
        await host.stop_engine(timeout_s)
        await host.start_task(host.system.shutdown())
        self.crash(name)

    async def stop_all(self):
        for name in self._free_hosts:
            await self.stop(name)
        self._free_hosts = []

    # --- faults ---

    async def disturb(self):
        """Inject two faults at a time, three times. Then let the callers end."""
        faults = [fault for fault in self.faults if fault in FAULTS]
        for _ in range(3):
            await asyncio.sleep(self.choose("calm_s", 0.1, 1, 3, 6))
            if faults:
                await self._inject_two(self.pick(*faults), self.pick(*faults))
        await asyncio.sleep(4)
        self.is_over = True

    async def _inject_two(self, *faults):
        first, second = sorted(faults, key=FAULTS.index, reverse=True)
        if second == "no host":
            await self._replace_all_hosts()
            return
        names = [self._free_hosts.pop(self.sim.draw("host", len(self._free_hosts)))]
        is_at_one_host = first not in HOST_FAULTS and self.pick(True, False)
        if not is_at_one_host:
            names.append(self._free_hosts.pop(self.sim.draw("host", len(self._free_hosts))))
        first_injection = asyncio.ensure_future(self.inject(first, names[0]))
        await asyncio.sleep(self.pick(0, 0.9))
        successors = [await self.inject(second, names[-1]), await first_injection]
        self._free_hosts += successors[: len(names)]

    async def _replace_all_hosts(self):
        host_count = len(self._free_hosts)
        await self.stop_all()
        await asyncio.sleep(self.pick(1, 40))
        self._free_hosts = [self.add_host() for _ in range(host_count)]

    async def inject(self, fault, name):
        """Inject a fault, and return the name of the host that takes the place of this one."""
        began_at = self.sim.time()
        duration_s = self.choose("fault_s", 0.5, 1, 4, 12, 20)
        successor = name
        if fault in ("deploy", *ENDS):
            successor = await self._replace(fault, name)
        elif fault in ("engine restart", "no host"):
            host = await self.wait_for_host(name)
            await host.stop_engine()
            await asyncio.sleep(self.pick(0, duration_s))
            await host.start_task(host.start_engine())
        elif fault in INTERRUPTIONS:
            await self._interrupt(fault, name, duration_s)
        elif fault in STORE_FAULTS:
            await self._disturb_store(fault, name, duration_s)
        else:
            await self._run_script(duration_s)
        if fault in (*ENDS, *INTERRUPTIONS):
            self.losses[name].append((began_at, self.sim.time()))
        return successor

    async def _replace(self, fault, name):
        network = self.sim.network
        if fault in ("deploy", "hurried deploy"):
            await self.stop(name, 10 if fault == "deploy" else self.pick(0, 0.2))
        elif fault == "power cut":
            network.isolate(name)
        elif fault == "late commit":
            network.clog(name, "store", 1.5, one_way=True)
            await asyncio.sleep(0.25)
        self.crash(name)
        if fault == "power cut" or self.pick(True, False):
            return self.add_host()
        self.sim.skew(name, offset=self.pick(0, 30, 3_000))
        self.sim.restart(name)
        return name

    async def _interrupt(self, fault, name, duration_s):
        sim = self.sim
        others = [other for other in sim.nodes if other != name]
        other_hosts = [other for other in others if other.startswith("host")]
        if fault in ("freeze", "blocked loop"):
            (sim.pause if fault == "freeze" else sim.busy)(name)
            await asyncio.sleep(duration_s)
            sim.resume(name)
        elif fault == "flaky link":
            await self._disturb_links(name, others, duration_s)
        else:
            peers = {"split": others, "cut links": other_hosts, "cut off": [*other_hosts, "store"]}
            await self._cut([(name, peer) for peer in peers[fault]], duration_s)

    async def _disturb_links(self, name, others, duration_s):
        network = self.sim.network
        ends_at = self.sim.time() + duration_s
        while self.sim.time() < ends_at:
            other = self.pick(*others)
            pair = self.pick((name, other), (other, name))
            fault = self.pick("reset", "clog", "cut")
            if fault == "cut":
                await self._cut([pair], self.pick(0.2, 1, 4), one_way=True)
                continue
            if fault == "clog":
                network.clog(*pair, self.pick(0.2, 1, 4), one_way=True)
                await asyncio.sleep(0.1)
            if fault == "reset" or self.pick(True, False):
                network.reset(*pair)
            await asyncio.sleep(self.pick(0.05, 0.3, 1))

    async def _cut(self, pairs, duration_s, *, one_way=False):
        for pair in pairs:
            self.sim.network.cut(*pair, one_way=one_way)
        await asyncio.sleep(duration_s)
        for pair in pairs:
            self.sim.network.mend(*pair)

    async def _disturb_store(self, fault, name, duration_s):
        pair = self.pick((name, "store"), ("store", name))
        if fault == "outage":
            await self._cut([pair], duration_s, one_way=self.pick(False, True))
        elif fault == "store down":
            await self._cut([(node, "store") for node in self.sim.nodes], duration_s)
        elif fault == "held store":
            self.sim.network.clog(*pair, duration_s, one_way=True)
            await asyncio.sleep(duration_s)
        else:
            profile = {"no_response": 0.2, "late": 0.3, "loss": self.pick(0, 0.1)}
            if fault == "slow store":
                profile = {"delay": self.pick(Constant(0.3), Exponential(0.1))}
            self.sim.store().profile = StoreProfile(**profile)
            await asyncio.sleep(duration_s)
            self.sim.store().profile = self._usual_profile

    async def _run_script(self, duration_s):
        """Run a further host without `bind`, which joins no cluster."""
        name = self.add_host(is_script=True)
        await asyncio.sleep(duration_s)
        if self.pick(True, False):
            await self.stop(name)
        else:
            self.crash(name)
            self.losses[name].append((self.sim.time(), self.sim.time()))
