"""The part of the table that is about coordinators and workers."""

from benchmarks.units import (
    GIGABYTES_PER_S,
    ITEMS,
    KIB,
    MICROSECONDS,
    MILLISECONDS,
    OF_IDEAL,
    THOUSANDS_PER_S,
    Unit,
)
from benchmarks.work import OURS, Absolute, Entrant, Relative, Work

FEW_TASKS = "holon, 1,000 tasks"
ONE_WORKER = "holon, 1 worker"
JOBS = "holon, one job each"
RAY = "Ray"
DASK = "Dask"
DASK_DEFAULT = "Dask, default"
DASK_DIRECT = "Dask, direct"
POOL = "ProcessPoolExecutor"
CHEAPEST_PEERS = {RAY: "ray_actors", "Dramatiq": "dramatiq_tasks"}
ALL_PEERS = {**CHEAPEST_PEERS, DASK: "dask_tasks", "Celery": "celery_tasks"}


def _entrant(system: str, worker: str, size: int, *options: str) -> Entrant:
    return Entrant(system=system, worker=worker, size=size, options=options)


def _simulated(system: str, size: int, *options: str) -> Entrant:
    return _entrant(system, "cluster_simulation", size, *options)


def _tasks(
    name: str, title: str, factor: float, *, holon: int, ray: int, dask: int, pool: int
) -> Work:
    """Tasks on two workers. The pool has no target: it cannot use a second machine."""
    return Work(
        name=name,
        title=title,
        unit=THOUSANDS_PER_S,
        entrants=(
            _entrant(OURS, "holon_cluster", holon),
            _entrant(RAY, "ray_actors", ray),
            _entrant(DASK, "dask_tasks", dask),
            _entrant(POOL, "executors", pool),
        ),
        targets=(Relative(factor=factor, peers=(RAY, DASK)),),
    )


def _cpu(name: str, title: str, factor: float, size: int, peers: dict[str, str]) -> Work:
    """The CPU time of all processes for one task on two workers."""
    workers = {OURS: "holon_cluster", **peers}
    return Work(
        name=name,
        title=title,
        unit=MICROSECONDS,
        entrants=tuple(_entrant(system, worker, size) for system, worker in workers.items()),
        targets=(Relative(factor=factor, peers=tuple(peers)),),
    )


def _large(name: str, title: str, factor: float, workers: dict[str, str], rival: str) -> Work:
    """The CPU time of all processes for one call with an array of 100 MB. Both setups of Dask run
    beside `workers`.
    """
    return Work(
        name=name,
        title=title,
        unit=MILLISECONDS,
        entrants=(
            *(_entrant(system, worker, 5) for system, worker in workers.items()),
            _entrant(DASK_DEFAULT, "dask_tasks", 5),
            _entrant(DASK_DIRECT, "dask_tasks", 5, "direct"),
        ),
        targets=(Relative(factor=factor, peers=(rival,)),),
    )


def _alone(name: str, title: str, unit: Unit, size: int, bound: float) -> Work:
    entrants = (_entrant(OURS, "cluster_load", size),)
    return Work(
        name=name, title=title, unit=unit, entrants=entrants, targets=(Absolute(bound=bound),)
    )


CLUSTER_WORKS = (
    _tasks(
        "cluster-tasks",
        "cluster: no-op items, all batched",
        0.6,
        holon=500_000,
        ray=500_000,
        dask=30_000,
        pool=2_000_000,
    ),
    _tasks(
        "cluster-jobs",
        "cluster: no-op items, one job each",
        2.5,
        holon=3_000,
        ray=1_000,
        dask=1_000,
        pool=10_000,
    ),
    _tasks(
        "cluster-jobs-order",
        "cluster: orders, one job each",
        1,
        holon=2_000,
        ray=1_000,
        dask=500,
        pool=3_000,
    ),
    _tasks(
        "cluster-1ms",
        "cluster: 1 ms tasks, no manual batching",
        2,
        holon=2_000,
        ray=1_000,
        dask=1_000,
        pool=2_000,
    ),
    _cpu("cpu-jobs", "cluster: CPU time per job", 2.5, 2_000, ALL_PEERS),
    _cpu("cpu-jobs-raft", "cluster: the same, three coordinators", 1.2, 2_000, CHEAPEST_PEERS),
    _cpu("cpu-1ms", "cluster: CPU time per task of 1 ms", 2, 1_000, ALL_PEERS),
    _large(
        "cpu-large-echo",
        "engine: CPU time for 100 MB in and out",
        1.7,
        {OURS: "holon_engine", POOL: "executors", RAY: "ray_actors"},
        rival=POOL,
    ),
    _large(
        "cpu-large-sum",
        "cluster: CPU time for a sum of 100 MB",
        0.45,
        {OURS: "holon_cluster", RAY: "ray_actors"},
        rival=DASK_DEFAULT,
    ),
    _alone("cluster-batch-size", "cluster: batches beside CPU-bound flows", ITEMS, 100_000, 500),
    _alone("cluster-slow-items", "cluster: slow items in an ordered map", OF_IDEAL, 100, 0.98),
    _alone("cluster-slow-last", "cluster: slow items after quick ones", OF_IDEAL, 500, 0.8),
    _alone("cluster-gc", "cluster: longest garbage collection", MILLISECONDS, 30_000, 0.116),
    Work(
        name="cluster-array",
        title="cluster: a large array through a flow",
        unit=GIGABYTES_PER_S,
        entrants=(
            _entrant(OURS, "holon_cluster", 1_024),
            _entrant("raw pyzmq, tcp", "raw_zmq", 2_048, "tcp"),
        ),
        targets=(Relative(factor=0.5, peers=("raw pyzmq, tcp",)),),
    ),
    Work(
        name="cluster-processor",
        title="cluster: coordinator CPU time per task",
        unit=MICROSECONDS,
        entrants=(
            _simulated(OURS, 1_000_000, "32"),
            _simulated(FEW_TASKS, 1_000, "1"),
            _simulated(ONE_WORKER, 1_000_000, "1"),
        ),
        targets=(Relative(factor=0.8, peers=(FEW_TASKS, ONE_WORKER)),),
    ),
    Work(
        name="cluster-memory",
        title="cluster: memory per queued task",
        unit=KIB,
        entrants=(_simulated(OURS, 1_000_000), _simulated(JOBS, 100_000, "jobs")),
        targets=(Absolute(bound=1024),),
    ),
)
