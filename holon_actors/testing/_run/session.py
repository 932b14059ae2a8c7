"""A simulated run from start to end, with event loop, platform, nodes, network and disks.

`Simulation` is the public interface. A run can execute several coroutines one after the other on
the same loop, and ends with `finish`.

The *platform* gives actor systems their simulated dispatcher, timers and transport. The *nemesis*
injects the faults of the fault plan. All random choices come from named *streams*, which record
them on a *tape*. An *outcome* is an exception such as that of `pytest.fail`, which has to end the
test even if the program catches it.
"""

from __future__ import annotations

import random
import sys
import threading
from collections.abc import Coroutine, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.actors.system import ActorSystem
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import Write
from holon_actors.testing._choices.tape import Choices
from holon_actors.testing._kernel.platform import SimPlatform
from holon_actors.testing._kernel.recording import RunRecorder
from holon_actors.testing._kernel.waits import Waits
from holon_actors.testing._loop.life import CRASHED
from holon_actors.testing._loop.loop import SimLoop
from holon_actors.testing._loop.scheduling import CallbackScheduler
from holon_actors.testing._nemesis.nemesis import Nemesis
from holon_actors.testing._run.cluster import SimNodes
from holon_actors.testing._run.durable_notes import DurableNotes
from holon_actors.testing._run.garbage import collection_pause
from holon_actors.testing._run.guard import Guard
from holon_actors.testing._run.outcomes import Outcomes
from holon_actors.testing.disk import SimDisk
from holon_actors.testing.faults import FaultPlan
from holon_actors.testing.network import SimNetwork
from holon_actors.testing.profiles import DiskProfile, StoreProfile
from holon_actors.testing.store import SimStore

if TYPE_CHECKING:
    from holon_actors.testing._run.idlers import Idlers


# The virtual seconds that each actor system has to shut down at the end of a run.
_SHUTDOWN_S = 10.0
# A run that is shorter than this fraction of the mean time between two faults hardly ever has such
# a fault, which `unusable_faults` reports.
_LEAST_CHANCE = 0.01


class RunLimits(NamedTuple):
    """The limits of a run: callbacks, virtual seconds, and True if an ask cycle fails the run."""

    steps: int
    time_s: float
    ask_cycles: bool


class SimulationRun:
    """A simulated run. `scheduler` picks the next callback, `choices` has the random streams."""

    def __init__(
        self,
        choices: Choices,
        scheduler: CallbackScheduler | None,
        faults: FaultPlan | None,
        limits: RunLimits,
    ) -> None:
        self.choices = choices
        self._started = False
        self.finished = False  # True when no code of the run will run any more
        self._scenario_system: ActorSystem | None = None
        seed = choices.stream("work").draw("seed", 1 << 62)
        self.recorder = RunRecorder()
        self.loop = SimLoop(scheduler, steps_max=limits.steps, time_max=limits.time_s)
        self.loop.on_time = self._on_time
        self._outcomes = Outcomes(lambda _: threading.get_ident() == self.loop.thread_id)
        waits = Waits(self.loop.abort if limits.ask_cycles else None)
        self.platform = SimPlatform(self.loop, self.recorder, waits, seed)
        self.loop.holon_platform = self.platform
        self.loop.holon_idlers_of = self._idlers_of
        self._durable_notes = DurableNotes(self.recorder)
        self.loop.holon_on_entity_message = self._durable_notes.note_message
        self.loop.holon_on_entity_failure = self._durable_notes.note_failure
        self.network = SimNetwork(self.loop, choices.stream("net"), self._network_note)
        self.platform.network = self.network
        self._disks: dict[str, SimDisk] = {}
        self.cluster = SimNodes(self.loop, self.platform, self._disks)
        self._disk_profile = DiskProfile() if faults is None else faults.disk_profile()
        self.store: SimStore | None = None
        self._is_calm = False
        self._nemesis: Nemesis | None = None
        if faults is not None:
            self._nemesis = Nemesis(faults, choices, self.loop, self.network, self.cluster)
        self._guard = Guard(self._clock_ns, random.Random(f"{seed}/machine"))  # noqa: S311

    def run[T](self, main: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to its end, together with all other work of the cluster."""
        with self._guarded():
            if self._nemesis is not None and not self._started:
                self._nemesis.start()
            self._started = True
            return self.loop.run_until_complete(main)

    @contextmanager
    def _guarded(self, error: BaseException | None = None) -> Iterator[None]:
        """Guard a block, and raise an outcome that it has caught, unless the run has an `error`."""
        with collection_pause, self._guard, self._outcomes.watching():
            try:
                yield
            finally:
                if error is None:
                    self._outcomes.raise_first(sys.exception())

    def _on_time(self, now_ns: int) -> None:
        self.recorder.advance(now_ns)
        if self._outcomes.created:
            self._outcomes.raise_first()

    def scenario_system(self) -> ActorSystem:
        """Return the actor system of the scenario, which is not a node and has no faults."""
        if self._scenario_system is None:
            self._scenario_system = ActorSystem("scenario")
        return self._scenario_system

    def disk(self, node: str) -> SimDisk:
        """Return the disk of a node. It can be used before the node exists, and survives its
        crashes.
        """
        disk = self._disks.get(node)
        if disk is None:
            stream = self.choices.stream("disk")
            profile = self._disk_profile
            disk = SimDisk(self.loop, stream, node, profile=profile, trace=self._disk_note)
            self._disks[node] = disk
        return disk

    def add_store(self, faults: FaultPlan | None, *, has_sql: bool) -> SimStore:
        """Create the store, and let the network faults of the plan reach it."""
        profile = StoreProfile() if faults is None or self._is_calm else faults.store_profile()
        store_class = SimStore
        if has_sql:
            from holon_actors.testing._run import sql_store  # noqa: PLC0415  # imports SQLite

            store_class = sql_store.SimSqlStore
        self.store = store_class(self.loop, self.choices.stream("disk"), self.network, profile)
        self.store.watch(self._note_commit)
        if self._nemesis is not None:
            self._nemesis.servers.append(self.store.name)
        return self.store

    def _note_commit(self, node: str, writes: Sequence[Write]) -> None:
        for write in writes:
            self._durable_notes.note_write(node, write)

    def _idlers_of(self, store: object) -> Idlers | None:
        """Return what skips the idle polls of a store's engines, or None for a real store."""
        from holon_actors.testing._run.idlers import Idlers  # noqa: PLC0415  # imports `durable`

        loop = self.loop
        if not isinstance(store, SimStore) and type(store) is not MemoryStore:
            return None
        if store not in loop.idlers:
            # A store in memory has the clock of its caller, which may differ between nodes.
            is_reachable = getattr(store, "_is_reachable", lambda life: not loop._skewed)
            loop.idlers[store] = Idlers(loop, store.table, store._clock, is_reachable)
        return loop.idlers[store]

    def unusable_faults(self, plan: FaultPlan) -> dict[str, str]:
        """Return the faults of `plan` that had no chance in this run, with what each one needs."""
        unusable = plan._without_target(
            starts=len(self.cluster.restartable()),
            nodes=len(self.cluster.states()),
            disks=len(self._disks),
            stores=self.store is not None,
        )
        # Resets are left out, so that `FaultPlan.lossy` causes no warning in a short run.
        for fault in plan.without("reset").active:
            every_s = getattr(plan, f"{fault}_every_s", None)
            if every_s is not None and self.loop.now_ns / 1e9 < every_s * _LEAST_CHANCE:
                unusable.setdefault(fault, "more virtual time")
        return unusable

    def calm(self) -> None:
        """Stop the fault plan, make all disks and the store reliable, and heal the network."""
        self._is_calm = True
        if self.store is not None:
            self.store.profile = StoreProfile()
        self._disk_profile = DiskProfile()
        for disk in self._disks.values():
            disk.profile = self._disk_profile
        if self._nemesis is not None:
            self._nemesis.stop()
        self.network.heal()

    def finish(self, error: BaseException | None = None) -> None:
        """Shut down all systems and end the run. Errors that were not handled are raised, or added
        as notes to `error` if the run has failed.
        """
        self.recorder.close()
        self.loop.checks.clear()
        self.loop.on_time = self.recorder.advance
        with self._guarded(error):
            try:
                if error is None:
                    self.loop.run_until_complete(self._shut_down())
                else:
                    self.cluster.close()
                    self.platform.silence()
            except BaseException as late:
                error = late
                raise
            finally:
                try:
                    self.loop.finish(error)
                finally:
                    self.finished = True
                    for idlers in self.loop.idlers.values():
                        idlers.close()

    async def _shut_down(self) -> None:
        self.cluster.resume_all()
        self.calm()
        for system in tuple(self.platform.systems):
            if not self._crashed(system):
                await system.shutdown(_SHUTDOWN_S, drain=False)

    def _crashed(self, system: ActorSystem) -> bool:
        life: Any = getattr(system._dispatcher, "life", None)
        return life is not None and life.state is CRASHED

    def _clock_ns(self) -> int:
        return round(self.loop.time() * 1e9)

    def _disk_note(self, kind: str, node: str, text: str) -> None:
        self.recorder.note(kind, node, None, text or None)

    def _network_note(self, kind: str, from_: str, to: str, text: str) -> None:
        kind = "lost" if kind == "dropped" else kind  # in a trace "dropped" means a dead letter
        self.recorder.note(kind, from_ or "network", to or None, text or None)
