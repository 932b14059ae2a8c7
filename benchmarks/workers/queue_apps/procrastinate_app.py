"""Procrastinate, with 30 jobs at once in each worker."""

import sys
from typing import Any

from procrastinate import App, PsycopgConnector

from benchmarks.workers.queue_apps import job

app = App(connector=PsycopgConnector(conninfo=job.URL))
TASKS = {name: app.task(name=name)(job.run_json_async) for name in job.NAMES}


def install() -> None:
    with app.open():
        app.schema_manager.apply_schema()


def worker_commands(processes: int) -> list[list[str]]:
    options = ("--log-level=error", f"--app={__name__}.app")
    return processes * [
        [sys.executable, "-m", "procrastinate", *options, "worker", "--concurrency=30"]
    ]


class Client:
    def __init__(self) -> None:
        app.open()

    def submit(self, number: int) -> None:
        TASKS["job"].defer(data=job.json_of(number))

    def submit_in(self, connection: Any, number: int) -> None:
        TASKS["job"].configure(connection=connection).defer(data=job.json_of(number))

    def submit_many(self, numbers: range) -> None:
        TASKS["job"].batch_defer(*[{"data": job.json_of(number)} for number in numbers])

    def has_finished(self, jobs: int) -> bool:
        unfinished = "SELECT 1 FROM procrastinate_jobs WHERE status IN ('todo', 'doing') LIMIT 1"
        return not app.connector.get_sync_connector().execute_query_all(unfinished)

    def close(self) -> None:
        app.close()
