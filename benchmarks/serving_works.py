"""The part of the table that is about flows over HTTP and gRPC."""

from benchmarks.units import THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

AIOHTTP = "bare aiohttp handler"
GRPC = "bare grpc.aio echo"


def _entrants(peer: str) -> tuple[Entrant, ...]:
    worker = "served_flows"
    return (
        Entrant(system=OURS, worker=worker, size=12_800, options=()),
        Entrant(system=peer, worker=worker, size=12_800, options=("bare",)),
    )


SERVING_WORKS = (
    Work(
        name="http-call",
        title="flow over HTTP, per second of processor",
        unit=THOUSANDS_PER_S,
        entrants=_entrants(AIOHTTP),
        targets=(Relative(factor=0.6, peers=(AIOHTTP,)),),
    ),
    Work(
        name="grpc-call",
        title="flow over gRPC, per second of processor",
        unit=THOUSANDS_PER_S,
        entrants=_entrants(GRPC),
        targets=(Relative(factor=0.8, peers=(GRPC,)),),
    ),
)
