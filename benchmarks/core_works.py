"""The part of the table that is about CPU-bound work on the cores of one machine."""

from benchmarks.units import MICROSECONDS, PER_S, THOUSANDS_PER_S
from benchmarks.work import FREE_THREADED, OURS, Entrant, Relative, Work

_WORK_US = 2_000_000  # The CPU time of all items of one measurement.

# For each kind of work: Holon's options, the peer, and the peer's options.
_SETUPS = {
    "map-process": (("process-map",), "ProcessPoolExecutor", ("process-pool",)),
    "map-cpu": (("process-map", "cpu"), "holon, single calls", ("calls", "cpu")),
    "map-thread": (
        ("thread-map", FREE_THREADED),
        "ThreadPoolExecutor",
        ("thread-pool", FREE_THREADED),
    ),
    "thread-tell": (("actors", FREE_THREADED), "Pykka", ("pykka", FREE_THREADED)),
}


def _work(kind: str, title: str, item_us: int, factor: float) -> Work:
    our_options, peer, peer_options = _SETUPS[kind]
    size = _WORK_US // item_us
    entrants = tuple(
        Entrant(system=system, worker="all_cores", size=size, options=(str(item_us), *options))
        for system, options in ((OURS, our_options), (peer, peer_options))
    )
    return Work(
        name=f"{kind}-{item_us / 1000:g}ms",
        title=f"{title}, {item_us / 1000:g} ms",
        unit=MICROSECONDS if "cpu" in our_options else THOUSANDS_PER_S,
        entrants=entrants,
        targets=(Relative(factor=factor, peers=(peer,)),),
    )


_POOLS = {
    OURS: "first-free",
    "ProcessPoolExecutor": "process-pool",
    "holon, round-robin": "round-robin",
}
_MIXED_POOL = Work(
    name="pool-mixed",
    title="pool of processes, 5 to 500 ms",
    unit=PER_S,
    entrants=tuple(
        Entrant(system=system, worker="all_cores", size=40, options=("mixed", way))
        for system, way in _POOLS.items()
    ),
    targets=(Relative(factor=0.95, peers=("ProcessPoolExecutor",)),),
)
_LISTS = {
    OURS: "process-lists",
    "ProcessPoolExecutor": "process-pool",
    "Executor, chunksize": "process-chunks",
}
_MAP_OF_LISTS = Work(
    name="map-lists-1ms",
    title="map of lists in processes, 1 ms",
    unit=THOUSANDS_PER_S,
    entrants=tuple(
        Entrant(system=system, worker="all_cores", size=2_000, options=("1000", way))
        for system, way in _LISTS.items()
    ),
    targets=(Relative(factor=1, peers=("ProcessPoolExecutor",)),),
)

CORE_WORKS = (
    _MIXED_POOL,
    _work("map-process", "map in processes", 1_000, factor=0.7),
    _MAP_OF_LISTS,
    _work("map-process", "map in processes", 10_000, factor=0.95),
    _work("map-cpu", "parent's CPU for a map's item", 1_000, factor=0.83),
    _work("map-thread", "map in threads, no GIL", 100, factor=0.6),
    _work("map-thread", "map in threads, no GIL", 1_000, factor=0.9),
    _work("thread-tell", "two thread actors, no GIL", 1_000, factor=0.9),
)
