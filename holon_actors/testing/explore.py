"""Runs a scenario under many seeds, and shrinks the first failure.

    explore(scenario, seeds=1000)                          # callbacks in random order
    explore(scenario, strategy="pct")                      # random priorities that change at times
    explore(scenario, strategy="exhaustive", seeds=10_000) # all orders of a small scenario
    explore(scenario, faults=FaultPlan.swarm())            # a different mix of faults for each seed

To shrink a failing run, it is repeated with fewer faults and simpler choices, as long as it fails
in the same way. A *draw* is one random choice, and a *tape* records all draws of a run. A
*schedule* is one order of callbacks.
"""

import asyncio
import re
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from traceback import walk_tb
from typing import Any, Literal

from holon_actors.errors import ConfigError
from holon_actors.testing._choices.schedules import Schedules
from holon_actors.testing._choices.shrinking import Shrinker
from holon_actors.testing._choices.sources import LenientChoices, ScheduledChoices
from holon_actors.testing._choices.tape import Tape
from holon_actors.testing.conditions import assert_not_false, call_check
from holon_actors.testing.errors import LivenessFailed, NotDeterministic
from holon_actors.testing.failure import Run, SimulationFailure
from holon_actors.testing.faults import FaultPlan
from holon_actors.testing.simulation import (
    Scenario,
    Simulation,
    reject_running_loop,
    warn_of_unused_faults,
)
from holon_actors.util.wire_names import wire_named

__all__ = ["Exploration", "Liveness", "explore", "lively"]

type Liveness = Callable[[Simulation], object]

# Exceptions that are no failure of a run. Those by which pytest and Hypothesis end or skip a test
# are given by name, as the libraries may not be installed.
_EXITS = (KeyboardInterrupt, SystemExit, GeneratorExit)
_TEST_ENDS = {"Skipped", "XFailed", "Exit", "UnsatisfiedAssumption", "StopTest"}

# For the faults that leave an event in the trace: the kind of that event.
_EVENTS = {"crash": "crashed", "pause": "paused", "busy": "busy", "partition": "partitioned"}


@wire_named("holon_actors.testing.explore.Exploration")
@dataclass(frozen=True, slots=True)
class Exploration:
    """The result of an exploration without a failure.

    Attributes:
        runs: The number of runs.
        complete: True if these were all possible runs. Only "exhaustive" can determine this.
        virtual_s: The virtual seconds of all runs together.
    """

    runs: int
    complete: bool
    virtual_s: float


def explore(
    scenario: Scenario[Any],
    seeds: int | Iterable[int] = 1000,
    *,
    strategy: Literal["random", "pct", "exhaustive"] = "random",
    faults: Any = None,
    liveness: Liveness | None = None,
    within: float = 60.0,
    shrink_s: float = 10.0,
    check_determinism: bool = True,
    artifacts: str | Path | None = None,
    again: str | None = None,
    **options: Any,
) -> Exploration:
    """Look for a bug by running `scenario(sim)` many times, each with another seed. Raises
    `SimulationFailure` for the first seed that fails.

    Args:
        scenario: An async function with a `Simulation` as its argument.
        seeds: The number of seeds, from 0 on, or the seeds themselves.
        strategy: "random" and "pct" are those of `Simulation`. "exhaustive" runs one seed (0, or
            the first one given) with all orders of callbacks, the simplest first: at most `seeds`
            runs, or 1000 if seeds are listed.
        faults: A `FaultPlan`, or a `Swarm` that draws a new plan for each seed.
        liveness: Called as `liveness(sim)`, sync or async, after the scenario, when all faults have
            been healed. The run fails if it raises or returns False, and with `LivenessFailed` if
            it takes longer than `within`.
        within: The time limit of `liveness`, in virtual seconds.
        shrink_s: The real seconds that may be used to shrink a failing run. 0: do not shrink.
        check_determinism: Run the first seed twice, and raise `NotDeterministic` if the runs
            differ.
        artifacts: A directory for the full traces of a failure.
        again: A command that repeats a run, with `{seed}` in place of the seed. It is shown with a
            failure.
        **options: Further options of `Simulation`.

    Raises `ConfigError` for invalid options, and if an event loop is running in this thread.
    Warns of faults in a `FaultPlan` that no run had.

    Example:
        import asyncio
        from holon_actors.testing import explore

        async def scenario(sim):
            queue = asyncio.Queue()
            await asyncio.gather(queue.put("a"), queue.put("b"))
            assert queue.qsize() == 2

        explore(scenario, seeds=10)
    """
    reject_running_loop()
    name = getattr(scenario, "__name__", "scenario")
    if liveness is not None:
        check = getattr(liveness, "__name__", "liveness")
        name = f"lively({name}, {check}, within={within!r})"
        scenario = lively(scenario, liveness, within)
    explorer = _Explorer(scenario, name, faults, options, shrink_s, again)
    try:
        if strategy == "exhaustive":
            exploration = explorer.exhaust(seeds)
        else:
            exploration = explorer.sweep(_numbers(seeds), strategy, check_determinism)
    except SimulationFailure as failure:
        if artifacts is not None:
            failure.write(artifacts)
        raise
    if not exploration.runs:
        raise ConfigError(f"seeds={seeds!r}: expected at least one seed")
    warn_of_unused_faults(name, explorer.missing_faults)
    return exploration


def lively(scenario: Scenario[Any], check: Liveness, within: float = 60.0) -> Scenario[Any]:
    """Return a scenario that runs `scenario`, heals all faults, and then awaits `check(sim)`.

    The new scenario raises `LivenessFailed` if the check takes longer than `within` virtual
    seconds, and `AssertionError` if it returns False.
    """

    async def with_liveness(sim: Simulation) -> Any:
        result = await scenario(sim)
        await sim.calm()
        try:
            async with asyncio.timeout(within) as limit:
                assert_not_false("the liveness check", await call_check(check, sim))
        except TimeoutError as error:
            if not limit.expired():
                raise
            raise LivenessFailed(within) from error
        return result

    return with_liveness


class _Explorer:
    """Makes the runs of one exploration, and turns the first that fails into an error."""

    def __init__(
        self,
        scenario: Scenario[Any],
        name: str,
        faults: Any,
        options: dict[str, Any],
        shrink_s: float,
        again: str | None,
    ) -> None:
        self._scenario = scenario
        self._name = name
        self._faults = faults
        self._options = options
        self._shrink_s = shrink_s
        self._again = again
        self._runs = 0
        self._virtual_s = 0.0
        planned = faults.active if isinstance(faults, FaultPlan) else ()
        # The planned faults that no run has had so far, each with what it would need.
        self.missing_faults = dict.fromkeys(planned, "more virtual time")

    # --- strategies ---

    def sweep(self, seeds: Iterator[int], strategy: str, twice: bool) -> Exploration:
        """Run the scenario once for each seed. With `twice`, check that the first run repeats."""
        options = {**self._options, "strategy": strategy}
        for seed in seeds:
            if strategy == "pct" and "steps" not in options:
                options["steps"] = self._length()
            simulation = Simulation(seed, faults=self._faults, **options)
            failed_run = self._run(simulation)
            if failed_run is not None:
                line = self._line("Simulation", {"seed": seed, **options}, failed_run)
                raise self._failure(seed, failed_run, line, options)
            if twice:
                self._compare(simulation, Simulation(seed, faults=self._faults, **options))
                twice = False
        return Exploration(self._runs, False, self._virtual_s)

    def exhaust(self, seeds: int | Iterable[int]) -> Exploration:
        """Run the scenario with all schedules of one seed, up to the given number."""
        if isinstance(seeds, int):
            runs_max = seeds
            seed = 0
        else:
            runs_max = 1000
            seed = next(iter(seeds), 0)
        schedules = Schedules()
        while self._runs < runs_max:
            schedule = schedules.next()
            if schedule is None:
                return Exploration(self._runs, True, self._virtual_s)
            choices = ScheduledChoices(seed, schedule)
            simulation = Simulation.with_choices(choices, faults=self._faults, **self._options)
            failed_run = self._run(simulation)
            if failed_run is not None:
                settings = {"seed": seed, "schedule": schedule, **self._options}
                line = self._line("Simulation", settings, failed_run)
                raise self._failure(seed, failed_run, line, self._options)
            draws = simulation.tape.streams.get("sched", ())
            schedules.ran(schedule, [bound for _, bound, _ in draws])
        return Exploration(self._runs, schedules.next() is None, self._virtual_s)

    # --- one run ---

    def _run(self, simulation: Simulation) -> Run | None:
        """Run a simulation. Returns the run if it failed, else None."""
        self._runs += 1
        simulation._is_one_of_many = True
        try:
            simulation.run(self._scenario)
        except _EXITS:
            raise
        except BaseException as error:  # a test's failure need not be an Exception
            if type(error).__name__ in _TEST_ENDS:
                raise
            limit = _pytest_timeout(error)
            if limit is not None:
                raise limit from None
            # A replay gets the plan by `faults`, so it does not need the draws of the plan.
            tape = simulation.tape.without("plan")
            return Run(error, simulation.trace, tape, simulation.faults)
        finally:
            self._virtual_s += simulation.ended_at
        self._note_faults(simulation)
        return None

    def _note_faults(self, simulation: Simulation) -> None:
        """Keep only those faults as missing that this run did not have either."""
        if not self.missing_faults:
            return
        unusable = simulation._unusable_faults
        event_kinds = {event.kind for event in simulation.trace}

        def is_missing(fault: str) -> bool:
            if fault in _EVENTS:
                return _EVENTS[fault] not in event_kinds
            return fault in unusable

        self.missing_faults = {
            fault: unusable.get(fault, need)
            for fault, need in self.missing_faults.items()
            if is_missing(fault)
        }

    def _length(self) -> int:
        """Return the number of steps over which "pct" spreads its priority changes. It is always
        that of seed 0, so that a seed gives the same run alone as among others.
        """
        simulation = Simulation(0, faults=self._faults, **{**self._options, "strategy": "fifo"})
        self._run(simulation)
        self._runs -= 1
        return max(1, simulation.steps)

    def _compare(self, first: Simulation, again: Simulation) -> None:
        """Run `again`, and raise `NotDeterministic` if it differs from the finished `first`."""
        failed_run = self._run(again)
        self._runs -= 1
        if first.fingerprint() != again.fingerprint():
            cause = None if failed_run is None else failed_run.error
            raise NotDeterministic(first.seed, _difference(first, again)) from cause

    # --- a failure ---

    def _line(self, call: str, settings: dict[str, Any], failed_run: Run) -> str:
        """Return a line of Python that repeats a run."""
        settings = dict(settings)
        if settings.get("strategy") == "random":  # the default
            del settings["strategy"]
        if failed_run.faults is not None:
            settings["faults"] = failed_run.faults
        arguments = ", ".join(f"{name}={value!r}" for name, value in settings.items())
        return f"{call}({arguments}).run({self._name})"

    def _failure(
        self, seed: int, failed_run: Run, line: str, options: dict[str, Any]
    ) -> SimulationFailure:
        runs = self._runs
        shrunk = self._shrunk(failed_run, options) if self._shrink_s > 0 else None
        again = None if self._again is None else self._again.replace("{seed}", str(seed))
        return SimulationFailure(seed, failed_run, line, shrunk, runs, again)

    def _shrunk(self, failed_run: Run, options: dict[str, Any]) -> Run | None:
        """Return a simpler run that fails in the same way, or None if none is found in time."""
        end = time.perf_counter() + self._shrink_s
        error_kind = _kind(failed_run.error)
        # A simpler run rarely needs more steps. The limit ends runs that get stuck.
        draws = sum(map(len, failed_run.tape.streams.values()))
        options = {**options, "steps_max": 4 * draws + 1_000}

        def attempt(faults: Any, source: Tape | int) -> Run | None:
            if isinstance(source, int):
                simulation = Simulation(source, faults=faults, **options)
            else:
                choices = LenientChoices(source)
                simulation = Simulation.with_choices(choices, faults=faults, **options)
            run = self._run(simulation)
            if run is None or _kind(run.error) != error_kind:
                return None
            return run

        best = Shrinker(attempt, lambda: time.perf_counter() > end, failed_run).run()
        return None if best is failed_run else best


def _numbers(seeds: int | Iterable[int]) -> Iterator[int]:
    return iter(range(seeds)) if isinstance(seeds, int) else iter(seeds)


def _kind(error: BaseException) -> tuple[Any, ...]:
    """Return the kind of an error: its type, and its text without numbers."""
    if isinstance(error, BaseExceptionGroup):
        return (type(error), *map(_kind, error.exceptions))
    text = str(error).partition("\n")[0]
    return (type(error), re.sub(r"[0-9]+", "0", text)[:80])


def _difference(first: Simulation, again: Simulation) -> str:
    """Describe the first difference between two runs."""
    for place, (one, other) in enumerate(zip(first.trace, again.trace, strict=False)):
        if one != other:
            return f"event {place} is {one} in one run, {other} in the other"
    for name, draws in first.tape.streams.items():
        pairs = zip(draws, again.tape.streams.get(name, ()), strict=False)
        for place, (one_draw, other_draw) in enumerate(pairs):
            if one_draw != other_draw:
                return f"draw {place} of stream {name!r} is {one_draw} and {other_draw}"
    return f"one run has {len(first.trace)} events, the other {len(again.trace)}"


def _pytest_timeout(error: BaseException) -> BaseException | None:
    """Return the exception of pytest-timeout that has caused `error`, if there is one. The time of
    the test is up then, and the run was interrupted and has not failed.
    """
    pending: list[BaseException | None] = [error]
    visited: dict[int, None] = {}
    while pending:
        cause = pending.pop()
        if cause is None or id(cause) in visited:
            continue
        visited[id(cause)] = None
        for frame, _ in walk_tb(cause.__traceback__):
            if frame.f_globals.get("__name__") == "pytest_timeout":
                return cause
        pending += [cause.__cause__, cause.__context__, *getattr(cause, "exceptions", ())]
    return None
