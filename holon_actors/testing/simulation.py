"""Runs a whole cluster in one process, on virtual time, with all random choices made from a seed.

    async def scenario(sim):
        bank = sim.node("a").spawn(Account, 10, name="ada")
        assert await bank.ask(Balance(), timeout=1.0) == 10

    Simulation(seed=7).run(scenario)

The seed decides the order in which actors, tasks and timers run: on one version of Python, the same
seed gives the same run. Without `faults` there are no faults. Trying many seeds and shrinking a
failing run is the task of `explore`.

A *draw* is one random choice of a run: an integer below a bound. It comes from a *stream*, which
records it so that the run can be repeated. The *tape* holds the draws of all streams, and the
*trace* holds the run's events. A *swarm* draws a plan of faults at random.
"""

import hashlib
import random
import warnings
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Literal, Self, TypeAlias

from holon_actors.actors.keyed.send_order import isolate_sends
from holon_actors.actors.system import ActorSystem
from holon_actors.errors import ConfigError
from holon_actors.testing._choices.sources import ScheduledChoices
from holon_actors.testing._choices.tape import (
    STREAMS,
    Choices,
    ReplayedChoices,
    SeededChoices,
    Stream,
    Tape,
)
from holon_actors.testing._loop.scheduling import CallbackScheduler, Pct, RandomOrder
from holon_actors.testing._run.cluster import Start
from holon_actors.testing._run.garbage import collection_pause
from holon_actors.testing._run.session import RunLimits, SimulationRun
from holon_actors.testing.conditions import invariant
from holon_actors.testing.disk import SimDisk
from holon_actors.testing.errors import SimulationNotRunning
from holon_actors.testing.faults import FaultPlan, Swarm
from holon_actors.testing.network import SimNetwork
from holon_actors.testing.probes import Probe
from holon_actors.testing.store import SimStore
from holon_actors.testing.trace import Trace
from holon_actors.typed_values.setting_checks import check_one_of, require
from holon_actors.util.loops.asyncio_private import running_loop

Strategy: TypeAlias = Literal["random", "pct", "fifo"]
_STRATEGIES = ("random", "pct", "fifo")
type Scenario[T] = Callable[[Simulation], Awaitable[T]]


class Simulation:
    """Runs a test with a virtual clock, network and disk, in an order that a seed determines. Can
    be used once.

    Args:
        seed: Decides all random choices. The same seed gives the same run on the same version of
            Python.
        strategy: Chooses the next callback among those that are ready. "random" picks any, "pct"
            gives random priorities and changes them `depth - 1` times within `steps` steps
            (probabilistic concurrency testing; finds bugs that need a few ordering constraints),
            "fifo" runs them in order, as asyncio does.
        depth: For "pct": the number of ordering constraints that a bug needs, at least 1.
        steps: For "pct": the expected length of the run in callbacks, at least 1.
        faults: A fault plan, or a swarm from which the seed draws a plan. None: no faults.
        schedule: The picks among ready callbacks, as found by `explore` with "exhaustive". The seed
            then decides all but the order of callbacks.
        ask_cycles: "fail" fails the run with `AskCycle` when actors wait for each other in a cycle,
            "ignore" lets them wait until their asks time out.
        steps_max: The number of callbacks after which the run fails with `StepLimitReached`.
        time_max: The virtual seconds after which the run fails with `TimeLimitReached`.

    Raises `ConfigError` for invalid values.

    Example:
        import asyncio
        from holon_actors.testing import Simulation

        async def scenario(sim):
            await asyncio.sleep(3600)  # takes no real time
            return sim.time()

        assert Simulation(seed=7).run(scenario) == 3600
    """

    def __init__(
        self,
        seed: int = 0,
        *,
        strategy: Strategy = "random",
        depth: int = 3,
        steps: int = 1_000,
        faults: FaultPlan | Swarm | None = None,
        schedule: Sequence[int] | None = None,
        ask_cycles: Literal["fail", "ignore"] = "fail",
        steps_max: int = 2_000_000,
        time_max: float = 86_400.0,
    ) -> None:
        if strategy not in _STRATEGIES:
            raise ConfigError(f"strategy={strategy!r}: expected one of {', '.join(_STRATEGIES)}")
        check_one_of("Simulation(ask_cycles)", ask_cycles, ("fail", "ignore"))
        is_plan = isinstance(faults, FaultPlan | Swarm | None)
        require("Simulation(faults)", faults, is_plan, "a FaultPlan, a Swarm or None")
        for name, value in (("depth", depth), ("steps", steps), ("steps_max", steps_max)):
            if value < 1:
                raise ConfigError(f"{name}={value}: expected at least 1")
        self.seed = seed
        self._strategy = strategy
        self._pct_depth = depth
        self._pct_steps = steps
        self._given_faults = faults
        self.faults: FaultPlan | None = faults if isinstance(faults, FaultPlan) else None
        self._limits = RunLimits(steps_max, time_max, ask_cycles == "fail")
        self._choices: Choices = (
            SeededChoices(seed) if schedule is None else ScheduledChoices(seed, schedule)
        )
        self._session: SimulationRun | None = None
        self._trace = Trace(())  # set at the end of the run
        self._tape: Tape | None = None
        self._ended = False
        # True within an exploration, which warns of the faults that none of its runs had.
        self._is_one_of_many = False
        # Set at the end: the planned faults that this run could not have, and what each needs.
        self._unusable_faults: dict[str, str] = {}
        self.ended_at = 0.0  # virtual seconds, set at the end
        self.steps = 0  # callbacks that have run, set at the end

    @classmethod
    def replay(cls, tape: Tape, **options: Any) -> Self:
        """Return a simulation that repeats the choices of a tape. `options` must be those of the
        recorded run. Running it raises `TapeMismatch` if the program asks for different choices.
        """
        return cls.with_choices(ReplayedChoices(tape), **options)

    @classmethod
    def with_choices(cls, choices: Choices, **options: Any) -> Self:
        """Return a simulation that draws from `choices` instead of a seed. `options` are those of
        `Simulation`.
        """
        simulation = cls(**options)
        simulation._choices = choices
        simulation._is_one_of_many = True
        return simulation

    # --- a run ---

    def run[T](self, scenario: Scenario[T]) -> T:
        """Run `scenario(sim)` to completion, then shut down all actor systems. Returns the result
        of the scenario.

        Raises the error of the scenario, and:

        - `UnhandledErrors` for errors of tasks and callbacks that nothing has handled;
        - `AskCycle`, `InvariantBroken` and `RealWorldRefused`;
        - `SimulationDeadlock`, `StepLimitReached` or `TimeLimitReached` if the run does not
          terminate;
        - `ConfigError` if the simulation has run before, or if an event loop is running in this
          thread.

        Warns of faults in a `FaultPlan` that the run could not have, such as a crash without a node
        that has a `start`.
        """
        self.begin()
        error: BaseException | None = None
        # A collection between the scenario and the shutdown would change the steps of the latter.
        with collection_pause, isolate_sends():
            try:
                return self.step(scenario)
            except BaseException as raised:
                error = raised
                raise
            finally:
                self.end(error)

    def begin(self) -> None:
        """Set up the run. `run` calls `begin`, `step` and `end`; call them yourself to run several
        scenarios one after the other in the same cluster.

        Raises `ConfigError` if the simulation has run before, or if an event loop is running in
        this thread.
        """
        reject_running_loop()
        if self._session is not None:
            raise ConfigError("a Simulation can run only once: create a new one with the same seed")
        if isinstance(self._given_faults, Swarm):
            self.faults = self._given_faults._draw_for_nodes(self._choices.stream("plan"))
        self._session = SimulationRun(self._choices, self._scheduler(), self.faults, self._limits)

    def step[T](self, scenario: Scenario[T]) -> T:
        """Run `scenario(sim)` to completion, and return its result. All other work of the cluster
        is suspended at that point, and continues in the next step. Raises the errors of `run`, and
        `SimulationNotRunning` before `begin` and after `end`.
        """
        return self._running.run(_main(scenario, self))

    def end(self, error: BaseException | None = None) -> None:
        """Shut down all actor systems and finish the run. Raises errors that were not handled
        during the run. If the run has failed with `error`, they are added to `error` as notes
        instead.
        """
        session = self._running
        self.ended_at = session.loop.now_ns / 1e9
        self.steps = session.loop.steps
        if isinstance(self._given_faults, FaultPlan):
            self._unusable_faults = session.unusable_faults(self._given_faults)
        try:
            session.finish(error)  # crashed nodes are started once more, and may use their disks
        finally:
            self._ended = True
            self._keep_results(session)
        if isinstance(self._choices, ReplayedChoices) and error is None:
            self._choices.finish()
        if error is None and not self._is_one_of_many:
            warn_of_unused_faults("the run", self._unusable_faults)

    def _keep_results(self, session: SimulationRun) -> None:
        """Keep trace and tape, and free the rest. The parts of a run refer to one another, and stay
        in memory until the next garbage collection. Notes and draws take most of that memory, and
        are moved to the simulation here.
        """
        self._trace = Trace(session.recorder.take())
        self._tape = self._choices.tape()
        for name in STREAMS:
            self._choices.stream(name).draws.clear()
        session.cluster.forget_starts()

    def _scheduler(self) -> CallbackScheduler | None:
        stream = self._choices.stream("sched")
        match self._strategy:
            case "random":
                return RandomOrder(stream)
            case "pct":
                return Pct(stream, depth=self._pct_depth, steps=self._pct_steps)
            case "fifo":
                return None

    @property
    def _running(self) -> SimulationRun:
        if self._session is None or self._ended:
            raise SimulationNotRunning
        return self._session

    # --- nodes ---

    def node(self, name: str, *, start: Start | None = None, **options: Any) -> ActorSystem:
        """Return the actor system of a node. The first call for a name creates the node, with
        `options` for `ActorSystem`.

        `start(system)` spawns the actors of the node. It may be async, and is called immediately
        and after each restart. Fault plans crash and pause only nodes that have a `start`. Raises
        `ConfigError` if the node exists and `start` or `options` are given again.
        """
        return self._running.cluster.system(name, start, options)

    @property
    def nodes(self) -> dict[str, str]:
        """The state of each node by name: "up", "paused", "busy" or "crashed"."""
        return self._running.cluster.states()

    @property
    def restartable(self) -> list[str]:
        """The names of the nodes that have a `start`."""
        return self._running.cluster.restartable()

    def crash(self, name: str, *, torn: bool = False) -> None:
        """Crash a node: none of its code runs again, not even `finally` blocks, its connections
        drop without warning, and its disk keeps only durable data. With `torn`, the start of one
        unsynced write survives as well. If a callback of the node itself calls `crash`, that
        callback still runs to completion.

        Other nodes see the crash as in a real cluster. Code that uses a reference to an actor of
        the node directly, without the network, is notified immediately: pending asks and `send`
        raise `ActorStopped`, and watchers get `Terminated` with the reason "node-lost". Raises
        `UnknownNode`.
        """
        self._running.cluster.crash(name, torn)

    def restart(self, name: str) -> ActorSystem:
        """Start a crashed node again, and return its new actor system. Does nothing if the node is
        not crashed. Raises `UnknownNode`.
        """
        return self._running.cluster.restart(name)

    def pause(self, name: str) -> None:
        """Suspend a node, as SIGSTOP or a suspended virtual machine does: none of its code runs
        while time passes, and other nodes lose their links to it. Raises `UnknownNode`.
        """
        self._running.cluster.pause(name)

    def busy(self, name: str, seconds: float | None = None) -> None:
        """Block the event loop of a node, as a call that holds the GIL does: none of its code runs,
        but its connections stay intact, so other nodes keep their links and see it as busy.

        It ends after `seconds` of virtual time, or at `resume`. Does nothing if the node is paused
        or crashed. Raises `UnknownNode`, and `ConfigError` for an invalid time.
        """
        self._running.cluster.busy(name, seconds)

    def resume(self, name: str) -> None:
        """Resume a paused or busy node. Everything that has become due in the meantime runs now.
        Raises `UnknownNode`.
        """
        self._running.cluster.resume(name)

    def skew(self, name: str, *, offset: float = 0.0, drift: float | None = None) -> None:
        """Change the clock of a node: move it by `offset` seconds, and let it gain `drift` seconds
        per second from now on (None: as before).

        Timers that are already set keep their true time. Raises `UnknownNode`, and `ConfigError` if
        `drift` is -1 or less.
        """
        self._running.cluster.skew(name, offset, drift)

    @property
    def network(self) -> SimNetwork:
        """The network between the nodes."""
        return self._running.network

    def disk(self, node: str) -> SimDisk:
        """Return the disk of a node, a `holon_actors.storage.Disk`. The disk survives crashes of
        the node.
        """
        return self._running.disk(node)

    def store(self, *, sql: bool = False) -> SimStore:
        """Return the store of the simulation, for `DurableEngine(sim.store())`. It is the same for
        all nodes, and survives their crashes. For partitions it is a node named "store".

        With `sql=True`, it also has the [SQL tables](../simulation.md#sql-tables) of stored actors.
        The first call decides that, and a later one raises `ConfigError` if it is too late.

        Its clock is never skewed. A `FaultPlan` can cause the faults `store_delay`, `store_loss`,
        `store_late` and `store_no_response`, and the random plans of `swarm()` draw on all four. To
        cause a fault at a chosen moment, assign a `StoreProfile` to `sim.store().profile`.

        A wait of weeks takes only a moment, because idle engines do not poll in a simulation. An
        engine does poll while faults or delays affect the store or the network path to it. It also
        polls while its own clock drifts by more than 10%. A simulation ends after one day, unless
        you raise its `time_max`.
        """
        session = self._running
        if session.store is not None:
            if sql and type(session.store) is SimStore:
                raise ConfigError(
                    "store(sql=True): the store exists without tables; give sql=True to the first"
                    " call of sim.store"
                )
            return session.store
        if isinstance(self._given_faults, Swarm) and self.faults is not None:
            stream = self._choices.stream("plan")
            self.faults = self._given_faults._draw_for_store(self.faults, stream)
        return session.add_store(self.faults, has_sql=sql)

    async def calm(self) -> None:
        """Heal all faults: stop the fault plan, heal the network, make the disks and the store
        reliable, resume paused and busy nodes, and restart crashed nodes that have a `start`. From
        then on a scenario can demand progress.

        Without a fault plan, link profiles set by the scenario stay.
        """
        session = self._running
        session.calm()
        session.cluster.recover_all()

    # --- random choices and time ---

    def time(self) -> float:
        """Return the virtual seconds since the start of the run. Skewed clocks of nodes do not
        matter. Raises `SimulationNotRunning`.
        """
        if self._session is None or self._session.finished:
            raise SimulationNotRunning
        return self._session.loop.now_ns / 1e9

    def draw(self, label: str, bound: int) -> int:
        """Return a random integer from 0 to `bound - 1`, for choices of the scenario. `label` names
        the choice in the tape.

        Let 0 be the simplest choice: when `explore` shrinks a failing run, it tries to replace all
        draws by 0.
        """
        return self._choices.stream("work").draw(label, bound)

    @property
    def rng(self) -> random.Random:
        """A `random.Random` for choices of the scenario. Its numbers come from the same source as
        those of `draw`.
        """
        return _StreamRandom(self._choices.stream("work"))

    # --- checks and results ---

    def always(self, predicate: Callable[[], object], text: str = "") -> None:
        """Check `predicate()` after every step, from now to the end of the run. If it is false, the
        run fails with `InvariantBroken`, which has `text` in its message. An async predicate that
        waits fails the run with `ConfigError`.
        """
        loop = self._running.loop
        loop.checks.append(invariant(loop, predicate, text))

    def probe(self, name: str | None = None, *, node: str | None = None) -> Probe:
        """Return a probe: an actor whose messages the scenario reads. It is an actor of `node`, or
        without `node` of a separate actor system that has no faults.
        """
        if node is not None:
            return Probe(self.node(node), name)
        return Probe(self._running.scenario_system(), name)

    @property
    def trace(self) -> Trace:
        """The events of the run so far, oldest first. Only the newest 200,000 are kept."""
        if self._session is None or self._ended:
            return self._trace
        return Trace(tuple(self._session.recorder.notes))

    def fingerprint(self) -> str:
        """Return a hash of all events and choices. Equal runs have equal fingerprints, in any
        process.
        """
        return fingerprint(self.trace, self.tape)

    @property
    def tape(self) -> Tape:
        """The choices made so far, for `Simulation.replay`."""
        return self._choices.tape() if self._tape is None else self._tape


async def _main[T](scenario: Scenario[T], simulation: Simulation) -> T:
    return await scenario(simulation)


def warn_of_unused_faults(subject: str, needs: dict[str, str]) -> None:
    """Warn that faults were asked for and never injected. `needs` has what each one lacked."""
    if needs:
        lacks = " and ".join(dict.fromkeys(needs.values()))
        text = f"the faults {list(needs)} were never injected: {subject} needs {lacks}"
        warnings.warn(text, stacklevel=3)


def reject_running_loop() -> None:
    """Raise `ConfigError` if an event loop is running in this thread, as a simulation needs its
    own.
    """
    if running_loop() is not None:
        raise ConfigError(
            "a simulation runs its own event loop: call it from synchronous code, not from a "
            "coroutine"
        )


def fingerprint(trace: Trace, tape: Tape) -> str:
    """Return the hash of a run, 64 hexadecimal digits. Draws of the fault plan are left out, so
    that the hash is the same if the plan is given instead of drawn from a swarm.
    """
    draws = tape.without("plan").to_json()
    return hashlib.sha256(f"{trace.fingerprint()}{draws}".encode()).hexdigest()


class _StreamRandom(random.Random):
    """A `Random` that draws from a stream of the tape, and so has no state of its own."""

    def __init__(self, stream: Stream) -> None:
        self._draw = stream.draw
        super().__init__(0)

    def random(self) -> float:
        return self._draw("random", 2**53) / 2**53

    def getrandbits(self, k: int, /) -> int:
        return self._draw("bits", 1 << k) if k else 0

    def _randbelow(self, n: int) -> int:
        # choice, randrange, shuffle and sample call this. One draw shrinks better than several.
        return self._draw("below", n)

    def seed(self, *args: Any, **options: Any) -> None:
        """Do nothing, as the numbers come from the tape."""

    def getstate(self) -> tuple[Any, ...]:
        raise NotImplementedError("a simulation's random state is its tape: use sim.tape")

    def setstate(self, state: Any) -> None:
        raise NotImplementedError("a simulation's random state is its tape: use sim.tape")
