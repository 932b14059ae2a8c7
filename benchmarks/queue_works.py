"""The part of the table that compares the durable engine with job queues."""

from benchmarks.units import MICROSECONDS, MILLISECONDS, PERCENT, THOUSANDS_PER_S, Unit
from benchmarks.work import OURS, Absolute, Entrant, Relative, Work

PGQUEUER = "PgQueuer"
PROCRASTINATE = "Procrastinate"
DBOS = "DBOS"
CELERY = "Celery"
SYNCED_CELERY = "Celery with fsync"
HUEY = "Huey"
NO_KEYS = "holon without keys"
SILENT = "holon without NOTIFY"

OTHERS = (PROCRASTINATE, DBOS, CELERY)
ALL = (OURS, PGQUEUER, *OTHERS)
BACKLOGS = {OURS: 8_000, PGQUEUER: 8_000, **dict.fromkeys(OTHERS, 1_000)}
SQLITE_BACKLOGS = {OURS: 5_000, HUEY: 2_000}


def _entrant(system: str, size: int, store: str, *options: str) -> Entrant:
    app = system.split()[0].lower()
    store = "valkey" if system == CELERY else store
    return Entrant(system=system, worker="job_queue", size=size, options=(app, store, *options))


def _work(name: str, title: str, unit: Unit, sizes: dict[str, int], *targets: Relative) -> Work:
    store = "sqlite" if HUEY in sizes else "postgres"
    return Work(
        name=f"queue-{name}",
        title=f"Queue: {title}",
        unit=unit,
        entrants=tuple(_entrant(system, size, store) for system, size in sizes.items()),
        targets=targets,
    )


def _times(factor: float, *peers: str) -> Relative:
    return Relative(factor=factor, peers=peers)


def _celery_work(
    name: str, title: str, unit: Unit, size: int, *targets: Relative | Absolute
) -> Work:
    """The same Celery application and worker, on Holon's store and on Valkey."""
    ours = Entrant(system=OURS, worker="job_queue", size=size, options=("bridge", "postgres"))
    return Work(
        name=f"celery-{name}",
        title=f"Celery tasks: {title}",
        unit=unit,
        entrants=(
            ours,
            _entrant(CELERY, size, "valkey"),
            _entrant(SYNCED_CELERY, size, "valkey-synced"),
        ),
        targets=targets,
    )


def _slots_work(name: str, title: str, size: int, factor: float) -> Work:
    """Sync flows on a worker with eight slots, and tasks on Celery's with eight processes."""
    isolation = name.removesuffix("-slow")
    options = ("slots", "postgres", isolation)
    ours = Entrant(system=OURS, worker="job_queue", size=size, options=options)
    return Work(
        name=f"slots-{name}",
        title=f"Eight slots: {title}",
        unit=THOUSANDS_PER_S,
        entrants=(ours, _entrant(CELERY, size, "valkey")),
        targets=(_times(factor, CELERY),),
    )


QUEUE_WORKS = (
    _work("start", "submit to start", MILLISECONDS, dict.fromkeys(ALL, 30), _times(0.6, PGQUEUER)),
    _work(
        "result", "submit to result", MILLISECONDS, {OURS: 20, PGQUEUER: 10, DBOS: 3, CELERY: 20}
    ),
    _work(
        "submit",
        "sync submits",
        THOUSANDS_PER_S,
        dict.fromkeys(ALL, 800),
        _times(1, PGQUEUER),
        _times(1, *OTHERS),
    ),
    _work(
        "submit-many",
        "submits in batches",
        THOUSANDS_PER_S,
        {OURS: 10_000, PGQUEUER: 10_000, PROCRASTINATE: 3_000, DBOS: 1_000},
        _times(0.5, PGQUEUER),
        _times(1, PROCRASTINATE, DBOS),
    ),
    _work(
        "transaction",
        "submits in a transaction",
        THOUSANDS_PER_S,
        {OURS: 2_000, PROCRASTINATE: 2_000},
        _times(1, PROCRASTINATE),
    ),
    _work(
        "drain-1",
        "drain, one worker",
        THOUSANDS_PER_S,
        BACKLOGS,
        _times(0.6, PGQUEUER),
        _times(1, *OTHERS),
    ),
    _work(
        "drain-2",
        "drain, two workers",
        THOUSANDS_PER_S,
        BACKLOGS,
        _times(0.7, PGQUEUER),
        _times(1, *OTHERS),
    ),
    _work(
        "submit-many-order",
        "submits of orders in batches",
        THOUSANDS_PER_S,
        {OURS: 5_000, PGQUEUER: 5_000, PROCRASTINATE: 2_000, DBOS: 1_000},
    ),
    _work(
        "submit-many-cpu-order",
        "CPU time to submit an order",
        MICROSECONDS,
        {OURS: 10_000, PGQUEUER: 10_000},
        _times(0.25, PGQUEUER),
    ),
    _work("drain-1-order", "drain of orders, one worker", THOUSANDS_PER_S, BACKLOGS),
    _work("drain-2-order", "drain of orders, two workers", THOUSANDS_PER_S, BACKLOGS),
    _work(
        "drain-cpu-order",
        "CPU time to drain an order",
        MICROSECONDS,
        {OURS: 8_000, PGQUEUER: 8_000},
        _times(0.6, PGQUEUER),
    ),
    Work(
        name="queue-keys",
        title="Queue: drain with 1,000 keys",
        unit=THOUSANDS_PER_S,
        entrants=(_entrant(OURS, 5_000, "postgres", "keys"), _entrant(NO_KEYS, 5_000, "postgres")),
        targets=(_times(0.7, NO_KEYS),),
    ),
    _work("idle", "idle CPU, 300 flows", PERCENT, dict.fromkeys(ALL, 4_000), _times(1, PGQUEUER)),
    _work(
        "new-process",
        "a new process submits",
        MILLISECONDS,
        dict.fromkeys(ALL, 3),
        _times(0.8, PGQUEUER),
    ),
    Work(
        name="queue-notify",
        title="Queue: commits of 16 writers",
        unit=THOUSANDS_PER_S,
        entrants=(_entrant(OURS, 4_000, "postgres"), _entrant(SILENT, 4_000, "postgres", "silent")),
        targets=(_times(0.9, SILENT),),
    ),
    _work(
        "start-sqlite",
        "submit to start, SQLite",
        MILLISECONDS,
        {OURS: 30, HUEY: 30},
        _times(8, HUEY),
    ),
    _work("result-sqlite", "submit to result, SQLite", MILLISECONDS, {OURS: 20, HUEY: 10}),
    _work("submit-sqlite", "sync submits, SQLite", THOUSANDS_PER_S, {OURS: 1_500, HUEY: 1_500}),
    _work(
        "drain-1-sqlite",
        "drain, one worker, SQLite",
        THOUSANDS_PER_S,
        SQLITE_BACKLOGS,
        _times(1.5, HUEY),
    ),
    _work("drain-1-sqlite-order", "drain of orders, SQLite", THOUSANDS_PER_S, SQLITE_BACKLOGS),
    _work("drain-2-sqlite", "drain, two workers, SQLite", THOUSANDS_PER_S, SQLITE_BACKLOGS),
    _slots_work("thread", "empty jobs, threads", 2_000, 1.7),
    _slots_work("process", "empty jobs, processes", 2_000, 1.3),
    _slots_work("thread-slow", "jobs of 50 ms, threads", 600, 0.93),
    _slots_work("process-slow", "jobs of 50 ms, processes", 600, 0.9),
    _celery_work("submit", "calls of delay", THOUSANDS_PER_S, 800),
    _celery_work("drain", "drain, empty tasks", THOUSANDS_PER_S, 1_500, _times(0.9, CELERY)),
    _celery_work("drain-cpu", "CPU time to drain one", MICROSECONDS, 1_500),
    _celery_work("drain-slow", "drain, tasks of 50 ms", THOUSANDS_PER_S, 600, _times(0.95, CELERY)),
    _celery_work(
        "drain-hooks", "drain, tasks with hooks", THOUSANDS_PER_S, 1_500, _times(0.7, CELERY)
    ),
    _celery_work("chord", "a chord's callback", MILLISECONDS, 20, Absolute(bound=0.1)),
)
