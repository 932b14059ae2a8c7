"""The part of the table that is about metrics and traces: what they cost a `tell`."""

from benchmarks.units import MILLIONS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

OFF = "holon, off"


def _work(name: str, title: str, factor: float) -> Work:
    worker, size = "holon_observed", 2_000_000
    return Work(
        name=name,
        title=title,
        unit=MILLIONS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=worker, size=size),
            Entrant(system=OFF, worker=worker, size=size, options=("off",)),
        ),
        targets=(Relative(factor=factor, peers=(OFF,)),),
    )


OBSERVED_WORKS = (
    _work("tell-metrics", "tell, with metrics", 0.85),
    _work("tell-traces", "tell, with 1% of traces sampled", 0.8),
)
