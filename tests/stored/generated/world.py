"""Runs a program in a simulation: its hosts, its callers and its faults. It judges nothing."""

import asyncio
import contextvars
import logging
from contextlib import aclosing, contextmanager

from holon_actors import ClusterClient, DurableEngine
from holon_actors.testing import Constant, Simulation, StoreProfile, eventually
from tests.stored.generated.interpreter import TAKEN, Interpreter, Session, work
from tests.stored.generated.programs import JOB_CALLS
from tests.stored.generated.records import (
    TOKEN,
    Cost,
    Ending,
    FaultSpan,
    Follower,
    Item,
    LogLine,
    Run,
    View,
)

_TABLES = f"""
CREATE TABLE ledger (token text UNIQUE, cents bigint CHECK (cents >= 0));
CREATE TABLE watched_ledger (token text UNIQUE, cents bigint CHECK (cents >= 0));
CREATE TRIGGER watch AFTER INSERT ON watched_ledger BEGIN SELECT 1; END;
INSERT INTO ledger VALUES ('{TAKEN}', 0);
INSERT INTO watched_ledger VALUES ('{TAKEN}', 0);
"""
_DEAD_LETTERS = b"D"  # The keys of their rows begin so. Nothing else here knows the store's format.
_LOGGERS = ("holon_actors", "holon_actors.durable", "holon_actors.remote")
_STEPS_MAX = 600_000
_RETRIES_S = 320  # A failing message is a dead letter after this time.
_RUN_MAX_S = 6000
_PAUSE_S = 8


def execute(program, is_waiting):
    """Return the record of a run.

    It ends when all is quiet, and `is_waiting(run)` is false or has been true for too long.
    """
    run = Run(program)
    session = Session(run)
    simulation = Simulation(seed=program.seed, strategy=program.strategy, steps_max=_STEPS_MAX)
    with session.activate(), _recording_the_log(run):
        try:
            simulation.run(lambda sim: _World(sim, session).play(is_waiting))
        except Exception as error:  # noqa: BLE001  # The model reports it, so that it can be shrunk.
            run.log.append(LogLine("the simulation has failed", error))
            run.breakdown = run.breakdown or (type(error).__name__, str(error))
    return run


@contextmanager
def _recording_the_log(run):
    def keep(record):
        if record.levelno >= logging.WARNING:
            error = record.exc_info[1] if record.exc_info else None
            run.log.append(LogLine(record.getMessage(), error))
        return False

    loggers = [logging.getLogger(name) for name in _LOGGERS]
    for logger in loggers:
        logger.addFilter(keep)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(keep)


class _World:
    def __init__(self, sim, session):
        self.sim = sim
        self.session = session
        self.run = session.run
        self.program = program = session.run.program
        session.clock = sim.time
        options = {option for cls in program.classes.values() for option in cls.options}
        self.has_sql = bool(options & {"columns", "unique", "tables"})
        self.store = sim.store(sql=self.has_sql)
        self.store.watch(self._note_commit)
        self.profile = StoreProfile()
        if program.commit_s:
            self.profile = StoreProfile(delay=Constant(program.commit_s / 2))
        has_jobs = any(step.op in ("submit", *JOB_CALLS) for step in program.list_steps())
        self.has_engines = program.has_engines or has_jobs
        self.has_followers = any(action.kind == "snapshot" for action in program.actions)
        # Heartbeats are most of the work of a quiet run, so they are as rare as the program allows.
        self.heartbeat_s = 2 if self.has_followers else 10
        if program.faults:
            self.heartbeat_s = 1
        self.hosts = [f"h{number}" for number in range(program.host_count)]
        self.caller = None
        self.host_callers = {}  # The engine or the cluster of each running host.
        self.host_contexts = {}  # A task in such a context ends when its host crashes.
        self.disturbed_hosts = set()
        self.follower_tasks = {}

    def _note_commit(self, _node, writes):
        tick = self.run.next_tick()
        for write in writes:
            rows = [(write.key, write.value or b""), *write.puts]
            rows += [(b"", repr(row.values).encode()) for row in write.inserts]
            for key, value in rows:
                for token in map(bytes.decode, TOKEN.findall(value)):
                    if key.startswith(_DEAD_LETTERS):
                        self.run.dead_causes.add(token)
                    else:
                        self.run.commit_ticks.setdefault(token, tick)

    async def play(self, is_waiting):
        await self._start()
        if self.program.crowd:
            await self._let_crowd_call()
        self.store.profile = self.profile
        async with asyncio.TaskGroup() as tasks:
            for action in self.program.actions:
                tasks.create_task(self._act(action, action.at_s))
                if action.again_after_s is not None:
                    tasks.create_task(self._act(action, action.at_s + action.again_after_s))
            for fault in self.program.faults:
                tasks.create_task(self._cause_fault(fault))
        await self._wait_for_quiet(is_waiting)
        self.run.is_over = True
        self.store.profile = StoreProfile()
        if self.run.breakdown is None:
            await self._inspect()
        for task in self.follower_tasks.values():
            task.cancel()
        await asyncio.sleep(0.001)
        for name in self.sim.nodes:  # That is quicker than a shutdown.
            self.sim.crash(name)

    # --- the start ---

    async def _start(self):
        if self.has_sql:
            self.store.sql(_TABLES)
        for name in self.hosts:
            self._add_host(name)
        await asyncio.sleep(0.5 if len(self.hosts) == 1 else 1.5 * self.heartbeat_s)
        if self.program.has_local_caller:
            self.caller = self.host_callers[self.hosts[0]]
        else:
            system = self.sim.node("web", bind=None, heartbeat=self.heartbeat_s)
            self.caller = ClusterClient(store=self.store, system=system)
        for letter, actor_class in self.program.classes.items():
            if "unique" in actor_class.options:
                await self._create_unique_index(letter)

    def _add_host(self, name):
        self.sim.node(name, start=self._start_host, heartbeat=self.heartbeat_s)

    async def _start_host(self, system):
        classes = self.session.classes.values()
        limits = {} if self.program.max_active is None else {"max_active": self.program.max_active}
        context = contextvars.copy_context()
        if self.has_engines:
            caller = DurableEngine(self.store, [work], entities=classes, system=system, **limits)
            await caller.start()
        else:
            caller = system.cluster
            for cls in classes:
                caller.host(cls, store=self.store, **limits)
        self.host_callers[system.name] = caller
        self.host_contexts[system.name] = context

    async def _create_unique_index(self, letter):
        owner = self.session.make_ref(f"{letter}/{TAKEN}", self.caller)
        await owner.ask(Interpreter.take_mail(), timeout=60)
        await asyncio.sleep(3)  # With `save_every`, the row is written later.
        self.store.sql(f"CREATE UNIQUE INDEX mail_{letter} ON {self._name_table(letter)} (mail)")
        await asyncio.sleep(1.5)  # The hosts look at their tables once a second.

    def _name_table(self, letter):
        return f"holon_state_{self.session.classes[letter].__name__}"

    # --- callers ---

    async def _let_crowd_call(self):
        """Count the calls of the store while the crowd calls one key, and nothing else happens."""
        hot_key = self.session.make_ref(self.program.crowd[0].key, self.caller)
        await hot_key.ask(Interpreter.inspect(), timeout=60)
        self.store.profile = StoreProfile(delay=Constant(0.01))
        before = Cost(self.store.read_count, self.store.commit_count)
        actions = [action for action in self.run.causes if action not in self.program.actions]
        await asyncio.gather(*(self._act(action, 0) for action in actions))
        # A send returns before its handler runs.
        await eventually(lambda: all(map(self._has_begun, actions)))
        self.run.crowd_cost = Cost(
            self.store.read_count - before.read_count, self.store.commit_count - before.commit_count
        )

    def _has_begun(self, action):
        return bool(self.run.get_attempts(action.scripts[0], self.run.causes[action]))

    async def _act(self, action, delay_s):
        await asyncio.sleep(delay_s)
        cause = self.run.causes[action]
        if action.kind == "tell":
            (script,) = action.scripts
            ref = self.session.make_ref(script.key, self.caller)
            ref.tell(self.session.make_message(script, cause))
            self.run.tell_times_s[cause] = self.sim.time()
        elif action.kind == "snapshot":
            self._start_follower(action)
            await asyncio.sleep(action.follows_for_s or 0)
        else:
            is_repeated = action.again_after_s is not None
            await self.session.call(
                action.scripts, cause, self.caller, has_id=action.has_id, is_repeated=is_repeated
            )

    def _start_follower(self, action):
        caller = self.caller
        context = None
        if action.host is not None:
            name = self._get_host(action.host)
            if name in self.disturbed_hosts or name not in self.host_callers:
                return
            caller = self.host_callers[name]
            context = self.host_contexts[name].copy()
        follower = Follower(action)
        self.run.followers.append(follower)
        following = self._follow(follower, caller)
        self.follower_tasks[follower] = asyncio.create_task(following, context=context)

    async def _follow(self, follower, caller):
        action = follower.action
        ref = self.session.make_ref(follower.key, caller)
        snapshot = self.session.make_message(action.scripts[0], self.run.causes[action])
        timeout = asyncio.timeout(action.follows_for_s)
        try:
            async with timeout, aclosing(ref.follow(snapshot, member=action.member)) as items:
                async for item in items:
                    if not self.run.is_over:
                        follower.items.append(Item(item, self.run.next_tick()))
        except Exception as error:  # noqa: BLE001  # The model judges each error.
            if follower.is_open and not timeout.expired() and not self.run.is_over:
                follower.error = error
        if not self.run.is_over:
            follower.is_open = False

    # --- faults ---

    def _get_host(self, number):
        return self.hosts[number % len(self.hosts)]  # The shrinker may have removed hosts.

    async def _cause_fault(self, fault):
        await asyncio.sleep(fault.at_s)
        span = FaultSpan(fault, self.sim.time(), self.sim.time())
        self.run.fault_spans.append(span)
        match fault.kind:
            case "join":
                self._add_host(f"new{len(self.sim.nodes)}")
            case "store_loss":
                chances = {"loss": 0.15, "late": 0.15, "no_response": 0.15}
                self.store.profile = StoreProfile(delay=self.profile.delay, **chances)
                await asyncio.sleep(0.3)
                self.store.profile = self.profile
            case "deploy_all":
                await asyncio.gather(*(self._disturb_host(name, "deploy") for name in self.hosts))
            case _:
                await self._disturb_host(self._get_host(fault.host), fault.kind)
        span.end_s = self.sim.time()

    async def _disturb_host(self, name, kind):
        if name in self.disturbed_hosts or name not in self.host_callers:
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

    # --- the end ---

    async def _wait_for_quiet(self, is_waiting):
        run = self.run
        run.last_activity_s = self.sim.time()
        deadline_s = self.sim.time() + _RUN_MAX_S
        rest_s = 8 if self.program.faults else 2.5
        if self.has_followers:  # The members of a dead process leave within ten seconds.
            rest_s += 4 * self.heartbeat_s
        while not run.is_over:
            quiet_s = self.sim.time() - run.last_activity_s
            if quiet_s >= rest_s and (quiet_s >= _RETRIES_S or not is_waiting(run)):
                return
            if quiet_s > 12:  # The simulation skips idle polls only with the default profile.
                self.store.profile = StoreProfile()
            if self.sim.time() > deadline_s:
                run.breakdown = ("endless", f"it is not quiet after {_RUN_MAX_S} s")
                return
            await asyncio.sleep(max(2.5, min(30, quiet_s / 3)))

    async def _inspect(self):
        keys = sorted(key for key, attempts in self.run.attempts_by_key.items() if attempts)
        await asyncio.gather(*map(self._inspect_key, keys))
        if self.has_sql:
            query = "SELECT token FROM ledger UNION ALL SELECT token FROM watched_ledger"
            self.run.ledger = [token for (token,) in self.store.sql(query) if token != TAKEN]

    async def _inspect_key(self, key):
        ref = self.session.make_ref(key, self.caller)
        try:
            in_memory, members = await _read_view(ref)
            await ref.ask(Interpreter.leave_memory(), timeout=60)
            await asyncio.sleep(0.2)
            after_load, _ = await _read_view(ref)
            history = [tuple(event) async for event in ref.history()]
        except Exception as error:  # noqa: BLE001  # The model reports it.
            self.run.breakdown = ("no_answer", f"{key} does not answer at the end: {error!r}")
            return
        column = None
        letter, name = key.split("/")
        if {"columns", "unique"} & set(self.program.classes[letter].options):
            query = f"SELECT total(count) FROM {self._name_table(letter)} WHERE key = ?"
            ((column,),) = self.store.sql(query, name)
        self.run.endings[key] = Ending(in_memory, after_load, members, history, column)


async def _read_view(ref):
    log, entries, last_event, members = await ref.ask(Interpreter.inspect(), timeout=60)
    return View(tuple(log), entries, last_event), members
