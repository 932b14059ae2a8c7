"""The main backend: runs a program in a simulation, with several hosts and with faults."""

import asyncio
from contextlib import nullcontext
from dataclasses import dataclass

from holon_actors import ClusterClient, DurableEngine
from holon_actors.testing import Constant, Simulation, StoreProfile, eventually
from tests.stored.generated.databases import Postgres
from tests.stored.generated.faults import OPERATOR, Faults
from tests.stored.generated.hosts import Hosts
from tests.stored.generated.interpreter import Interpreter, Session, work
from tests.stored.generated.programs import FOLLOWS, JOB_CALLS
from tests.stored.generated.records import Cost, Run
from tests.stored.generated.world import World, recording

_STEPS_MAX = 600_000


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
        self.store.watch(self._note_commit_of)
        if postgres is None:
            self.create_tables()
        else:
            postgres.attach(self.store)
            self.create_tables(postgres.TRIGGER)
        self.profile = StoreProfile()
        if program.commit_s:
            self.profile = StoreProfile(delay=Constant(program.commit_s / 2))
        options = {option for cls in program.classes.values() for option in cls.options}
        has_dropped_table = any(fault.kind == "drop_table" for fault in program.faults)
        self._has_fills = self.has_sql and ("new_columns" in options or has_dropped_table)
        if self._has_fills:
            self._sample_after_queries()
        has_jobs = any(step.op in ("submit", *JOB_CALLS) for step in program.list_steps())
        self._has_worker = has_jobs and program.has_worker
        flows = [work] if has_jobs and not program.has_worker else []
        self._has_entities = "entity" in options  # Only an engine hosts or calls those.
        has_engines = program.has_engines or bool(flows) or self._has_entities
        has_followers = any(action.kind in FOLLOWS for action in program.actions)
        # Heartbeats are most of the work of a quiet run, so they are as rare as the program allows.
        self.heartbeat_s = 2 if has_followers else 10
        if program.has_faults:
            self.heartbeat_s = 1
            self.rest_s = 8
        if has_followers:  # The members of a dead process leave within ten seconds.
            self.rest_s += 4 * self.heartbeat_s
        has_members = any(action.member and action.host is not None for action in program.actions)
        if has_members and any(fault.kind == "power_cut" for fault in program.faults):
            self.rest_s += 30  # Those of a process that is cut off leave within 40 seconds.
        self.hosts = Hosts(self, flows if has_engines else None)
        self._faults = Faults(self)
        session.crash_host = self._faults.crash_by_handler

    async def play(self, is_waiting):
        await self._start()
        await self.create_unique_indexes()
        if self.program.crowd:
            await self._let_crowd_call()
        self.store.profile = self.profile
        await self.do_actions_and_faults()
        await self.finish(is_waiting)
        self.run.final_releases = self.hosts.list_releases()
        for name in self.sim.nodes:  # That is quicker than a shutdown.
            self.sim.crash(name)

    async def _start(self):
        sim = self.sim
        for _ in range(self.program.host_count):
            self.hosts.add(release=0)
        if self._has_worker:
            sim.node("worker", start=self._start_worker, heartbeat=self.heartbeat_s)
        await asyncio.sleep(0.5 if self.program.host_count == 1 else 1.5 * self.heartbeat_s)
        if self.program.has_local_caller:
            self.caller = self.hosts.get(0).caller
            return
        system = sim.node("web", bind=None, heartbeat=self.heartbeat_s)
        if self._has_entities:
            self.caller = DurableEngine(self.store, system=system)
        else:
            self.caller = ClusterClient(store=self.store, system=system)

    async def _start_worker(self, system):
        await DurableEngine(self.store, [work], system=system).start()

    async def cause_fault(self, fault):
        await self._faults.cause(fault)

    async def call_in_host(self, action):
        host = self.hosts.get(action.host)
        await host.run_caller(lambda caller: self.call(action, caller))
        for follower in self.run.followers:
            if follower.action is action:
                self.close_follower(follower)

    def note_long_wait(self):
        self.store.profile = StoreProfile()  # Only with this one does a simulation skip idle polls.

    # --- the store ---

    def sql(self, statements):
        return self.store.sql(statements)

    def _note_commit_of(self, node, writes):
        self.note_commit(writes, is_by_operator=node == OPERATOR)
        if self._has_fills and not self.run.is_over:
            self.sample_columns()

    def _sample_after_queries(self):
        """A host gives a filled column its name by a query, and not by a commit."""
        query = self.store.query

        def run_and_sample(run, queries):
            result = run(queries)
            if not self.run.is_over:
                self.sample_columns()
            return result

        self.store.query = lambda run: query(lambda queries: run_and_sample(run, queries))

    # --- the crowd ---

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
