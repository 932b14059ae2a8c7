"""The part of the table that is about coordinators and workers."""

from benchmarks.units import GIGABYTES_PER_S, KIB, MICROSECONDS, THOUSANDS_PER_S
from benchmarks.work import OURS, Absolute, Entrant, Relative, Work

FEW_TASKS = "holon, 1,000 tasks"
ONE_WORKER = "holon, 1 worker"
JOBS = "holon, a job each"


def _entrant(system: str, worker: str, size: int, *options: str) -> Entrant:
    return Entrant(system=system, worker=worker, size=size, options=options)


def _simulated(system: str, size: int, *options: str) -> Entrant:
    return _entrant(system, "cluster_simulation", size, *options)


CLUSTER_WORKS = (
    Work(
        name="cluster-tasks",
        title="cluster: no-op tasks, 2 workers",
        unit=THOUSANDS_PER_S,
        entrants=(
            _entrant(OURS, "holon_cluster", 200_000),
            _entrant("Ray", "ray_actors", 5_000),
            _entrant("Dask", "dask_tasks", 5_000),
            _entrant("ProcessPoolExecutor", "executors", 20_000),
        ),
        targets=(
            Relative(factor=4, peers=("Ray",)),
            Relative(factor=6, peers=("Dask",)),
            Relative(factor=0.7, peers=("ProcessPoolExecutor",)),
        ),
    ),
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
        title="cluster: coordinator's work per task",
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
        title="cluster: a task that waits",
        unit=KIB,
        entrants=(_simulated(OURS, 1_000_000), _simulated(JOBS, 100_000, "jobs")),
        targets=(Absolute(bound=1024),),
    ),
)
