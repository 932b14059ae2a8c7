"""The part of the table that is about durable jobs and entities."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from benchmarks.units import COMMITS, MILLISECONDS, PERCENT, SECONDS, THOUSANDS_PER_S
from benchmarks.work import OURS, Absolute, Entrant, Relative, Work

DBOS = "DBOS, async"
DBOS_SYNC = "DBOS, threads"
BARE = "bare commits"
FEW_KEYS = "ten keys"
FEW_JOBS = "1,000 jobs"
WORKER = "durable_steps"


def _steps(store: str, title: str, jobs: int, factor: float) -> Work:
    needs = ("postgres",) if store == "postgres" else ()
    size = 2_000 if jobs == 1 else 12_800
    return Work(
        name=f"durable-{store}-{jobs}",
        title=f"Durable steps: {title}",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker=WORKER, size=size, options=needs),
            Entrant(system=DBOS, worker=WORKER, size=640, options=("dbos", *needs)),
            Entrant(system=DBOS_SYNC, worker=WORKER, size=640, options=("dbos", "sync", *needs)),
        ),
        targets=(Relative(factor=factor, peers=(DBOS, DBOS_SYNC)),),
    )


def _changes(name: str, title: str, factor: float) -> Work:
    """`name` is STORE-KEYS-CALLERS."""
    needs = ("postgres",) if name.startswith("postgres") else ()
    size = 2_000 if name.endswith("-1") else 12_800
    return Work(
        name=f"entities-{name}",
        title=f"Entity changes: {title}",
        unit=THOUSANDS_PER_S,
        entrants=(
            Entrant(system=OURS, worker="entity_changes", size=size, options=needs),
            Entrant(system=BARE, worker="entity_changes", size=3_000, options=("bare", *needs)),
        ),
        targets=(Relative(factor=factor, peers=(BARE,)),),
    )


def _with_orders(works: Iterable[Work]) -> Iterator[Work]:
    """Yield the same works with orders instead of integers. They have no targets."""
    for work in works:
        title = work.title.replace("Durable steps", "Order steps")
        title = title.replace("Entity changes", "Entity orders")
        yield replace(work, name=f"{work.name}-order", title=title, targets=())


def _claiming(store: str, title: str) -> tuple[Work, ...]:
    needs = ("postgres",) if store == "postgres" else ()

    def entrant(size: int, system: str = OURS, *options: str) -> Entrant:
        return Entrant(
            system=system,
            worker="durable_claiming",
            size=size,
            options=(*options, *needs),
            timeout_s=900.0,
        )

    return (
        Work(
            name=f"other-key-{store}",
            title=f"Wait behind another key: {title}",
            unit=SECONDS,
            entrants=(entrant(100_000),),
            targets=(Absolute(bound=1.0),),
        ),
        Work(
            name=f"keys-{store}",
            title=f"Jobs with 100,000 keys: {title}",
            unit=THOUSANDS_PER_S,
            entrants=(entrant(100_000), entrant(100_000, FEW_KEYS, "few")),
            targets=(Relative(factor=0.8, peers=(FEW_KEYS,)),),
        ),
        Work(
            name=f"shares-{store}",
            title=f"Uneven shares of engines: {title}",
            unit=PERCENT,
            entrants=(entrant(600),),
            targets=(Absolute(bound=0.2),),
        ),
    )


def _lists(store: str, title: str) -> tuple[Work, ...]:
    needs = ("postgres",) if store == "postgres" else ()

    def entrant(size: int, system: str = OURS) -> Entrant:
        return Entrant(
            system=system,
            worker="durable_lists",
            size=size,
            options=needs,
            timeout_s=1_800.0,  # most of it fills the store
        )

    return (
        Work(
            name=f"submit-many-{store}",
            title=f"Submitting 10,000 jobs: {title}",
            unit=COMMITS,
            entrants=(entrant(10_000),),
            targets=(Absolute(bound=20),),
        ),
        Work(
            name=f"tag-page-{store}",
            title=f"A page of one tag: {title}",
            unit=MILLISECONDS,
            entrants=(entrant(1_000_000), entrant(1_000, FEW_JOBS)),
            targets=(Relative(factor=0.8, peers=(FEW_JOBS,)),),
        ),
    )


def _output(store: str, title: str) -> Work:
    needs = ("postgres",) if store == "postgres" else ()
    return Work(
        name=f"output-{store}",
        title=f"Output to a live reader: {title}",
        unit=THOUSANDS_PER_S,
        entrants=(Entrant(system=OURS, worker="durable_output", size=200_000, options=needs),),
        targets=(Absolute(bound=10_000),),
    )


def _testing(name: str, title: str, runs: int, bound_s: float) -> Work:
    return Work(
        name=name,
        title=title,
        unit=MILLISECONDS,
        entrants=(Entrant(system=OURS, worker="durable_testing", size=runs),),
        targets=(Absolute(bound=bound_s),),
    )


STEP_WORKS = (
    _steps("sqlite", "SQLite, one job", 1, 2.0),
    _steps("sqlite", "SQLite, 64 jobs", 64, 10.0),
    _steps("postgres", "PostgreSQL, one job", 1, 1.0),
    _steps("postgres", "PostgreSQL, 64 jobs", 64, 10.0),
)

ENTITY_WORKS = (
    _changes("sqlite-1-1", "SQLite, one caller", 0.4),
    _changes("sqlite-64-64", "SQLite, 64 keys", 1.7),
    _changes("sqlite-1-64", "SQLite, one hot key", 2.0),
    _changes("postgres-1-1", "PostgreSQL, one caller", 0.25),
    _changes("postgres-64-64", "PostgreSQL, 64 keys", 4.0),
    _changes("postgres-1-64", "PostgreSQL, one hot key", 2.0),
)

DURABLE_WORKS = (
    *STEP_WORKS,
    *_with_orders(STEP_WORKS),
    *_claiming("sqlite", "SQLite"),
    *_claiming("postgres", "PostgreSQL"),
    *_lists("sqlite", "SQLite"),
    *_lists("postgres", "PostgreSQL"),
    _output("sqlite", "SQLite"),
    _output("postgres", "PostgreSQL"),
    _testing("test-engine", "A test of a job with three steps", 50, 0.05),
    _testing("pytest-plugin", "Loading the pytest plugin", 5, 0.01),
    *ENTITY_WORKS,
    *_with_orders(ENTITY_WORKS),
)
