"""Runs the simulation of one seed, or of many."""

from __future__ import annotations

import gc
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from holon_actors.distributed.consensus.core.raft import Raft
from holon_actors.testing import Operation, check_linearizable
from holon_actors.testing.models import KeyValue
from tests.distributed.consensus.cluster.clients import Clients
from tests.distributed.consensus.cluster.liveness import check_liveness
from tests.distributed.consensus.cluster.nemesis import Nemesis
from tests.distributed.consensus.cluster.operations import Call
from tests.distributed.consensus.cluster.plan import Plan, draw_plan
from tests.distributed.consensus.cluster.simulator import Simulator
from tests.distributed.consensus.cluster.trace import Trace
from tests.distributed.consensus.cluster.violations import SafetyViolation
from tests.support.profiling import without_collections

__all__ = ["Failure", "Report", "replay", "run", "run_seed", "sweep"]

_JUDGED_EVERY = 10  # seeds whose history is judged without knowing the order as well

_JUDGED_MAX = 80
_OVERLAP_MAX = 5  # calls at a time: the search may grow with two to the power of it


@dataclass
class Report:
    """The counts of one or more runs."""

    runs: int = 0
    events: int = 0  # what a core was told (messages, ticks, calls, disks), and faults
    committed: int = 0
    acknowledged: int = 0
    elections: int = 0
    faults: int = 0
    changes: int = 0

    def add(self, other: Report) -> None:
        """Add the counts of another report."""
        for name in vars(self):
            setattr(self, name, getattr(self, name) + getattr(other, name))


@dataclass(frozen=True)
class Failure:
    """A seed that failed: the broken rule, and the command that shows it again."""

    seed: int
    error: str
    rule: str

    def __str__(self) -> str:
        command = f"python -m tests.distributed.consensus.cluster {self.seed}"
        return f"seed {self.seed}: {self.error}\n    {command}"


def run_seed(seed: int, *, trace: Trace | None = None, **limits: Any) -> Report:
    """Run a seed. Raises a `Violation` if a rule is broken."""

    def streams(name: str) -> random.Random:
        return random.Random(f"{seed} {name}")

    return run(streams, judged=seed % _JUDGED_EVERY == 0, trace=trace, **limits)


def run(
    streams: Callable[[str], random.Random],
    *,
    judged: bool = True,
    trace: Trace | None = None,
    events: int | None = None,
    faults_max: int | None = None,
    plan: Plan | None = None,
    focus: str | None = None,
) -> Report:
    """Run a simulation with these random sources."""
    plan = plan or draw_plan(streams("plan"), focus)
    sim = Simulator(plan, streams, Raft, trace)
    nemesis = Nemesis(sim, streams("nemesis"), faults_max)
    sim.clients.begin()
    nemesis.begin()
    sim.agenda.run(events or plan.events)
    if plan.liveness:
        if trace is not None:
            trace.note(sim.agenda.now, "!", "faults end: now it has to recover")
        check_liveness(sim, nemesis, streams("liveness"))
    if judged:
        _judge(sim.clients)
    report = Report(
        1,
        sim.steps + nemesis.count,
        sim.history.last_index,
        sim.clients.acknowledged,
        len(sim.oracle.leaders),
        nemesis.count,
        len(sim.oracle.configurations) - 1,
    )
    sim.end()
    return report


def _judge(clients: Clients) -> None:
    # A call without an answer may have happened. Those that are not in the log have not, and
    # leaving them out saves the search from trying them everywhere.
    calls = [call for call in clients.calls if call.point]
    if len(calls) <= _JUDGED_MAX and _overlap(calls) <= _OVERLAP_MAX:
        verdict = check_linearizable(map(_operation, calls), KeyValue())
        if not verdict:
            raise SafetyViolation("linearizability", verdict.explanation)


def _overlap(calls: list[Call]) -> int:
    """Return the largest number of calls that were in progress at the same time."""
    return max(
        (
            sum(
                other.start <= call.start and (other.end or call.start) >= call.start
                for other in calls
            )
            for call in calls
        ),
        default=0,
    )


def _operation(call: Call) -> Operation:
    if call.kind == "get":
        made: tuple[Any, ...] = ("get", call.key)
    elif call.kind == "put":
        made = ("put", call.key, call.value)
    else:
        made = ("cas", call.key, call.expected, call.value)
    # Two calls in one client's name would be in its order: those whose end is unknown are alone.
    client = call.client if call.end is not None else -call.serial
    return Operation(client, made, call.outcome, call.start, call.end)


def sweep(
    seeds: Iterable[int], failures_max: int = 1, **limits: Any
) -> tuple[Report, list[Failure]]:
    """Run seeds until the given number of them has failed."""
    total = Report()
    failures: list[Failure] = []
    # A run makes many objects and hardly any cycles, but is a cycle itself at its end. So `_sweep`
    # collects garbage only then.
    with without_collections():
        _sweep(seeds, total, failures, failures_max, limits)
    return total, failures


def _sweep(
    seeds: Iterable[int],
    total: Report,
    failures: list[Failure],
    failures_max: int,
    limits: dict[str, Any],
) -> None:
    for seed in seeds:
        try:
            total.add(run_seed(seed, **limits))
        except Exception as error:  # noqa: BLE001 - an error in the core is a finding as well
            rule = getattr(error, "rule", type(error).__name__)
            failures.append(Failure(seed, f"{type(error).__name__}: {error}", rule))
            if len(failures) >= failures_max:
                break
        gc.collect(0)


def replay(seed: int, **limits: Any) -> tuple[Trace, BaseException | None]:
    """Repeat a run. Returns the trace, and the error if the run fails."""
    trace = Trace()
    try:
        run_seed(seed, trace=trace, **limits)
    except Exception as error:  # noqa: BLE001 - whatever it was that the seed showed
        return trace, error
    return trace, None
