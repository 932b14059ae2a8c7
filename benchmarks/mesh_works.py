"""The part of the table that is about the service mesh."""

from benchmarks.units import MICROSECONDS, MILLISECONDS, PERCENT, SECONDS, THOUSANDS_PER_S, TIMES
from benchmarks.work import OURS, Absolute, Entrant, Relative, Work

ASK = "holon, plain ask"
FEW = "holon, 100 services"
HEALTHY = "holon, all healthy"
DEFAULT_STRATEGY = "least-loaded"
OTHER_STRATEGIES = ("peak-ewma", "round-robin")


def _entrant(system: str, size: int, *options: str, worker: str = "holon_mesh") -> Entrant:
    return Entrant(system=system, worker=worker, size=size, options=options)


def _simulated(calls: int) -> tuple[Entrant, ...]:
    """The router's default strategy, then the others."""
    worker = "mesh_simulation"
    others = (_entrant(f"holon, {name}", calls, name, worker=worker) for name in OTHER_STRATEGIES)
    return _entrant(OURS, calls, DEFAULT_STRATEGY, worker=worker), *others


MESH_WORKS = (
    Work(
        name="mesh-call",
        title="mesh: call an async flow, sequential",
        unit=THOUSANDS_PER_S,
        entrants=(_entrant(OURS, 5_000), _entrant(ASK, 10_000, "ask")),
        targets=(Relative(factor=0.67, peers=(ASK,)),),
    ),
    Work(
        name="mesh-call-sync",
        title="mesh: call a sync flow, sequential",
        unit=THOUSANDS_PER_S,
        entrants=(_entrant(OURS, 5_000), _entrant(ASK, 10_000, "ask")),
        targets=(Relative(factor=0.5, peers=(ASK,)),),
    ),
    Work(
        name="mesh-pick",
        title="mesh: pick one of 100 nodes",
        unit=MICROSECONDS,
        entrants=(_entrant(OURS, 200_000),),
        targets=(Absolute(bound=5e-6),),
    ),
    Work(
        name="mesh-change",
        title="mesh: a node adds or removes a flow",
        unit=MICROSECONDS,
        entrants=(_entrant(OURS, 20_000), _entrant(FEW, 20_000, "few")),
        targets=(Relative(factor=0.5, peers=(FEW,)),),
    ),
    Work(
        name="mesh-slow-server",
        title="mesh: p99 with one slow node of ten",
        unit=MILLISECONDS,
        entrants=(
            *_simulated(40_000),
            _entrant(HEALTHY, 40_000, DEFAULT_STRATEGY, "healthy", worker="mesh_simulation"),
        ),
        targets=(Relative(factor=0.83, peers=(HEALTHY,)),),
    ),
    Work(
        name="mesh-full-server",
        title="mesh: share of a node that rejects calls",
        unit=PERCENT,
        entrants=_simulated(40_000),
        targets=(Absolute(bound=0.02),),
    ),
    Work(
        name="mesh-failing-service",
        title="mesh: retry amplification",
        unit=TIMES,
        entrants=(_entrant(OURS, 2_400, worker="mesh_simulation"),),
        targets=(Absolute(bound=1.25),),
    ),
    Work(
        name="mesh-node-killed",
        title="mesh: p99 recovery after a node dies",
        unit=SECONDS,
        entrants=(_entrant(OURS, 200, worker="holon_mesh_kill"),),
        targets=(Absolute(bound=3.0),),
    ),
)
