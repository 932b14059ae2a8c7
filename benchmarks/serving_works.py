"""The part of the table that is about flows over HTTP and gRPC."""

from benchmarks.units import MICROSECONDS, MILLISECONDS
from benchmarks.work import OURS, TORCH, Entrant, Relative, Work

WORKER = "served_flows"
AIOHTTP = "bare aiohttp handler"
GRPC = "bare grpc.aio"
GRPC_UVLOOP = "bare grpc.aio, uvloop"
FRAMEWORKS = {
    "FastAPI on uvicorn": ("fastapi", "uvicorn", "uvloop"),
    "FastAPI on Granian": ("fastapi", "granian", "uvloop"),
    "Litestar on uvicorn": ("litestar", "uvicorn", "uvloop"),
    "Litestar on Granian": ("litestar", "granian", "uvloop"),
}
OPTIONS = {
    OURS: (),
    **FRAMEWORKS,
    AIOHTTP: ("aiohttp", "uvloop"),
    GRPC: ("grpc",),
    GRPC_UVLOOP: ("grpc", "uvloop"),
}
LITSERVE = {"LitServe": ("litserve",), "LitServe, fast_queue": ("litserve", "fast_queue")}
BESIDE_AIOHTTP = Relative(factor=0.6, peers=(AIOHTTP,))


def _entrants(size: int, *peers: str) -> tuple[Entrant, ...]:
    return tuple(
        Entrant(system=system, worker=WORKER, size=size, options=OPTIONS[system])
        for system in (OURS, *peers)
    )


def _http(name: str, title: str, *more: Relative, size: int, factor: float) -> Work:
    targets = (Relative(factor=factor, peers=tuple(FRAMEWORKS)), *more)
    return Work(
        name=name,
        title=f"HTTP, CPU per call: {title}",
        unit=MICROSECONDS,
        entrants=_entrants(size, *(peer for target in targets for peer in target.peers)),
        targets=targets,
    )


def _grpc(name: str, title: str, *, size: int, factor: float) -> Work:
    return Work(
        name=name,
        title=f"gRPC, CPU per call: {title}",
        unit=MICROSECONDS,
        entrants=_entrants(size, GRPC, GRPC_UVLOOP),
        targets=(Relative(factor=factor, peers=(GRPC,)),),
    )


SERVING_WORKS = (
    _http("http-call-async", "add, async", size=2_000, factor=1.0),
    _http("http-order-async", "20 fields, async", size=1_500, factor=1.0),
    _http("http-call", "add, sync", BESIDE_AIOHTTP, size=1_200, factor=1.3),
    _http("http-order", "20 fields, sync", size=1_000, factor=1.3),
    _http("http-models", "100 models", BESIDE_AIOHTTP, size=300, factor=1.0),
    Work(
        name="http-minilm",
        title="HTTP, CPU per call: MiniLM in batches",
        unit=MILLISECONDS,
        entrants=tuple(
            Entrant(system=system, worker="served_model", size=1_920, options=(TORCH, *options))
            for system, options in {OURS: (), **LITSERVE}.items()
        ),
        targets=(Relative(factor=1.0, peers=tuple(LITSERVE)),),
    ),
    _grpc("grpc-call-async", "add, async", size=1_200, factor=0.7),
    _grpc("grpc-call", "add, sync", size=1_200, factor=0.55),
)
