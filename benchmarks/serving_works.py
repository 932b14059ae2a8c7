"""The part of the table that is about flows over HTTP and gRPC."""

from benchmarks.units import THOUSANDS_PER_S
from benchmarks.work import OURS, Entrant, Relative, Work

AIOHTTP = "bare aiohttp handler"
GRPC = "bare grpc.aio echo"
INLINE = "holon, inline"
WORKER = "served_flows"


def _entrants(peer: str, size: int) -> tuple[Entrant, ...]:
    return (
        Entrant(system=OURS, worker=WORKER, size=size),
        Entrant(system=INLINE, worker=WORKER, size=size, options=("inline",), tuned=True),
        Entrant(system=peer, worker=WORKER, size=size, options=("bare",)),
    )


SERVING_WORKS = (
    Work(
        name="http-call",
        title="HTTP: add two integers, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=_entrants(AIOHTTP, 8_000),
        targets=(Relative(factor=0.6, peers=(AIOHTTP,)),),
    ),
    Work(
        name="http-models",
        title="HTTP: return 100 models, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=WORKER, size=600),
            Entrant(system=AIOHTTP, worker=WORKER, size=4_000, options=("bare",)),
        ),
        targets=(Relative(factor=0.6, peers=(AIOHTTP,)),),
    ),
    Work(
        name="grpc-call",
        title="gRPC: add two integers, per CPU second",
        unit=THOUSANDS_PER_S,
        entrants=_entrants(GRPC, 3_000),
        targets=(Relative(factor=0.8, peers=(GRPC,)),),
    ),
)
