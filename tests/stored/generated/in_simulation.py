"""The main backend: runs a program in a simulation, with several hosts and with faults."""

import asyncio
import contextvars
from contextlib import nullcontext
from dataclasses import dataclass

from holon_actors import ClusterClient, DurableEngine
from holon_actors.testing import Constant, Simulation, StoreProfile, eventually
from tests.stored.generated.databases import Postgres
from tests.stored.generated.interpreter import Interpreter, Session, work
from tests.stored.generated.programs import JOB_CALLS
from tests.stored.generated.records import Cost, FaultSpan, Run
from tests.stored.generated.world import World, recording

_STEPS_MAX = 600_000
_PAUSE_S = 8
_OUTAGE_S = 4  # That is shorter than each timeout, so calls can wait for its end.


@dataclass(frozen=True)
class InSimulation:
    postgres_url: str | None = None  # This database then decides the commits.

    @property
    def arguments(self):
        """The arguments of the command that choose this backend."""
        return [] if self.postgres_url is None else ["--postgres", "URL"]

    def execute(self, program, is_waiting):
        """Return the record of a run."""
        session = Session(Run(program))
        simulation = Simulation(program.seed, strategy=program.strategy, steps_max=_STEPS_MAX)
        database = nullcontext() if self.postgres_url is None else Postgres.open(self.postgres_url)
        with database as postgres, recording(session):
            simulation.run(lambda sim: _SimulatedWorld(session, sim, postgres).play(is_waiting))
        return session.run


class _SimulatedWorld(World):
    def __init__(self, session, sim, postgres):
        super().__init__(session)
        program = self.program
        session.clock = sim.time
        self.sim = sim
        self.store = sim.store(sql=self.has_sql and postgres is None)
        self.store.watch(lambda _node, writes: self.note_commit(writes))
        if postgres is None:
            self.create_tables()
        else:
            postgres.attach(self.store)
            self.create_tables(postgres.TRIGGER)
        self.profile = StoreProfile()
        if program.commit_s:
            self.profile = StoreProfile(delay=Constant(program.commit_s / 2))
        has_jobs = any(step.op in ("submit", *JOB_CALLS) for step in program.list_steps())
        self.has_engines = program.has_engines or has_jobs
        has_followers = any(action.kind == "snapshot" for action in program.actions)
        # Heartbeats are most of the work of a quiet run, so they are as rare as the program allows.
        self.heartbeat_s = 2 if has_followers else 10
        if program.faults:
            self.heartbeat_s = 1
            self.rest_s = 8
        if has_followers:  # The members of a dead process leave within ten seconds.
            self.rest_s += 4 * self.heartbeat_s
        self.hosts = [f"h{number}" for number in range(program.host_count)]
        self.host_callers = {}  # The engine or the cluster of each running host.
        self.host_contexts = {}  # A task in such a context ends when its host crashes.
        self.disturbed_hosts = set()

    async def play(self, is_waiting):
        await self._start()
        await self.create_unique_indexes()
        if self.program.crowd:
            await self._let_crowd_call()
        self.store.profile = self.profile
        await self.do_actions_and_faults()
        await self.finish(is_waiting)
        for name in self.sim.nodes:  # That is quicker than a shutdown.
            self.sim.crash(name)

    def sql(self, statements):
        return self.store.sql(statements)

    def note_long_wait(self):
        self.store.profile = StoreProfile()  # Only with this one does a simulation skip idle polls.

    # --- hosts ---

    async def _start(self):
        for name in self.hosts:
            self._add_host(name)
        await asyncio.sleep(0.5 if len(self.hosts) == 1 else 1.5 * self.heartbeat_s)
        if self.program.has_local_caller:
            self.caller = self.host_callers[self.hosts[0]]
        else:
            system = self.sim.node("web", bind=None, heartbeat=self.heartbeat_s)
            self.caller = ClusterClient(store=self.store, system=system)

    def _add_host(self, name):
        self.sim.node(name, start=self._start_host, heartbeat=self.heartbeat_s)

    async def _start_host(self, system):
        classes = self.session.classes.values()
        context = contextvars.copy_context()
        if self.has_engines:
            caller = DurableEngine(
                self.store, [work], entities=classes, system=system, **self.host_limits
            )
            await caller.start()
        else:
            caller = system.cluster
            for cls in classes:
                caller.host(cls, store=self.store, **self.host_limits)
        self.host_callers[system.name] = caller
        self.host_contexts[system.name] = context

    def _get_host(self, number):
        return self.hosts[number % len(self.hosts)]  # The shrinker may have removed hosts.

    def _is_steady(self, name):
        return name in self.host_callers and name not in self.disturbed_hosts

    # --- callers ---

    async def _let_crowd_call(self):
        """Count the calls of the store while the crowd calls one key, and nothing else happens."""
        hot_key = self.session.make_ref(self.program.crowd[0].key, self.caller)
        await hot_key.ask(Interpreter.inspect(), timeout=60)
        self.store.profile = StoreProfile(delay=Constant(0.01))
        before = Cost(self.store.read_count, self.store.commit_count)
        actions = [action for action in self.run.causes if action not in self.program.actions]
        await asyncio.gather(*(self.act(action, 0) for action in actions))
        # A send returns before its handler runs.
        await eventually(lambda: all(map(self._has_begun, actions)))
        self.run.crowd_cost = Cost(
            self.store.read_count - before.read_count, self.store.commit_count - before.commit_count
        )

    def _has_begun(self, action):
        return bool(self.run.get_attempts(action.scripts[0], self.run.causes[action]))

    def start_follower(self, action):
        if action.host is None:
            super().start_follower(action)
        elif self._is_steady(name := self._get_host(action.host)):
            self.follow(action, self.host_callers[name], self.host_contexts[name].copy())

    # --- faults ---

    async def cause_fault(self, fault):
        await asyncio.sleep(fault.at_s)
        span = FaultSpan(fault, self.sim.time(), self.sim.time())
        self.run.fault_spans.append(span)
        match fault.kind:
            case "join":
                self._add_host(f"new{len(self.sim.nodes)}")
            case "store_loss":
                await self._disturb_store(0.3, loss=0.15, late=0.15, no_response=0.15)
            case "outage":
                await self._disturb_store(_OUTAGE_S, loss=1)
            case "deploy_all":
                await asyncio.gather(*(self._disturb_host(name, "deploy") for name in self.hosts))
            case _:
                await self._disturb_host(self._get_host(fault.host), fault.kind)
        span.end_s = self.sim.time()

    async def _disturb_store(self, seconds, **chances):
        self.store.profile = StoreProfile(delay=self.profile.delay, **chances)
        await asyncio.sleep(seconds)
        self.store.profile = self.profile

    async def _disturb_host(self, name, kind):
        if not self._is_steady(name):
            return
        self.disturbed_hosts.add(name)
        if kind == "pause":
            self.sim.pause(name)
            await asyncio.sleep(_PAUSE_S)
            self.sim.resume(name)
        else:
            await self._restart_host(name, is_orderly=kind == "deploy")
        self.disturbed_hosts.remove(name)

    async def _restart_host(self, name, is_orderly):
        for follower in self.run.followers:
            if follower.action.host is not None and self._get_host(follower.action.host) == name:
                follower.is_open = False
        caller = self.host_callers.pop(name)
        if is_orderly:
            if self.has_engines:
                await caller.shutdown(timeout=30)
            await self.sim.node(name).shutdown(timeout=30, drain=True)
            await asyncio.sleep(0.1)  # A crash would drop what is still on the network.
        self.sim.crash(name)
        await asyncio.sleep(0.5)
        self.sim.restart(name)
