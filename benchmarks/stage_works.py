"""The part of the table that is about compositions, resources and the batching of a real model."""

from benchmarks.units import MILLISECONDS, THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

IN_TURN = "holon, in turn"
ONE_FUNCTION = "holon, one function"
NO_RESOURCE = "holon, no resource"
DIRECT = "onnxruntime, direct"


def _against_itself(size: int, other: str, option: str) -> tuple[Entrant, Entrant]:
    return (
        Entrant(system=OURS, worker="holon_stages", size=size),
        Entrant(system=other, worker="holon_stages", size=size, options=(option,)),
    )


STAGE_WORKS = (
    Work(
        name="stage-branches",
        title="two CPU-bound branches in processes",
        unit=MILLISECONDS,
        entrants=(
            *_against_itself(10, IN_TURN, "in-turn"),
            Entrant(
                system="ProcessPoolExecutor", worker="holon_stages", size=10, options=("pool",)
            ),
        ),
        targets=(Relative(factor=1.67, peers=(IN_TURN,)),),
    ),
    Work(
        name="stage-pipe",
        title="engine, pipe of five plain stages",
        unit=THOUSANDS_PER_S,
        entrants=_against_itself(50_000, ONE_FUNCTION, "one-function"),
        targets=(Relative(factor=0.85, peers=(ONE_FUNCTION,)),),
    ),
    Work(
        name="stage-resource",
        title="engine, no-op flow with a resource",
        unit=THOUSANDS_PER_S,
        entrants=_against_itself(50_000, NO_RESOURCE, "no-resource"),
        targets=(Relative(factor=0.8, peers=(NO_RESOURCE,)),),
    ),
    Work(
        name="stage-model",
        title="batched model, 64 concurrent queries",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker="search_model", size=2_560),
            Entrant(system=DIRECT, worker="search_model", size=2_560, options=("direct",)),
        ),
        targets=(Relative(factor=0.9, peers=(DIRECT,)),),
    ),
)
