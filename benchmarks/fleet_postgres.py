"""What a job costs a real PostgreSQL as workers are added, for Holon and PgQueuer.

    python -m benchmarks.fleet_postgres --workers 1,4,32

The work is `slow` of `benchmarks.fleet`. Statements, rows and WAL are the server's own counts, from
before the submit until the workers have recorded the last job.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from benchmarks.workers import fleet_worker
from benchmarks.workers._server_process import ROOT, ServerFailed, running
from benchmarks.workers.fleet_worker import DONE, FAILED, READY, SLOTS
from tests.support.services.postgres import PostgresServer, running_postgres

JOBS_PER_SLOT = 10
TIMEOUT_S = 180.0
COLUMNS = ("statements", "rows", "WAL", "failed", "per_second")
SETTINGS = ("max_connections=400", "shared_preload_libraries=pg_stat_statements")
COUNTS = """
    SELECT (SELECT sum(calls) FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat_%'),
           (SELECT sum(coalesce(idx_tup_fetch, 0) + seq_tup_read) FROM pg_stat_user_tables),
           pg_current_wal_lsn() - '0/0'
"""
CLIENTS = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"


def wait_until(condition: Callable[[], bool]) -> float:
    """Return the time at which a condition holds."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise ServerFailed(f"the workers have not finished within {TIMEOUT_S} s")
        time.sleep(0.02)
    return time.monotonic()


def measure(server: PostgresServer, python: str, system: str, workers: int) -> list[float]:
    """Return the values of `COLUMNS`."""
    url, jobs = server.new_database(), JOBS_PER_SLOT * SLOTS * workers
    server.sql("CREATE EXTENSION pg_stat_statements", url)
    with tempfile.NamedTemporaryFile() as file, ExitStack() as stack:
        events = Path(file.name).read_bytes

        def command(name: str) -> list[str]:
            return [python, "-m", fleet_worker.__name__, system, name, url, file.name, str(jobs)]

        subprocess.run(command("install"), cwd=ROOT, check=True)
        for started in range(1, workers + 1):
            stack.enter_context(running(command("work")))
            wait_until(lambda started=started: events().count(READY) == started)
        time.sleep(2.0)  # the server learns of the rows that a connection has read with a delay
        (before,), failed = server.sql(COUNTS, url), events().count(FAILED)
        stack.enter_context(running(command("submit")))
        began = wait_until(lambda: DONE in events()) - 0.5  # the time of the shortest job
        seconds = wait_until(lambda: events().count(DONE) >= jobs) - began
        time.sleep(0.5)  # for the last writes
        failed = events().count(FAILED) - failed
    wait_until(lambda: server.sql(CLIENTS) == [(1,)])
    (after,) = server.sql(COUNTS, url)
    counts = [float(new - old) for old, new in zip(before, after, strict=True)]
    return [*(each / jobs for each in (*counts, failed)), jobs / seconds]


def main() -> None:
    parser = argparse.ArgumentParser(description="Count what a job costs PostgreSQL.")
    parser.add_argument("--workers", default="1,4,32", help="numbers of processes, with commas")
    parser.add_argument("--systems", default="holon,pgqueuer")
    parser.add_argument("--peer-python", default=sys.executable, help="one that has PgQueuer")
    options = parser.parse_args()
    pythons = {"holon": sys.executable, "pgqueuer": options.peer_python}
    if unknown := set(options.systems.split(",")) - set(pythons):
        parser.error(f"no system {min(unknown)!r}: expected holon or pgqueuer")
    print(f"{'system':<10}{'workers':>8}", *(f"{name:>11}" for name in COLUMNS))
    with running_postgres(*SETTINGS) as server:
        for workers in map(int, options.workers.split(",")):
            for system in options.systems.split(","):
                values = measure(server, pythons[system], system, workers)
                print(f"{system:<10}{workers:>8}", *(f"{v:>11.2f}" for v in values), flush=True)


if __name__ == "__main__":
    main()
