"""Huey on SQLite, which syncs each commit as Holon does."""

import sys

from huey import SqliteHuey

from benchmarks.workers.queue_apps import job

app = SqliteHuey(filename=job.URL.removeprefix("sqlite:///"), fsync=True)
TASKS = {name: app.task(name=name)(job.run) for name in job.NAMES}


def install() -> None:
    """`SqliteHuey` has created its tables."""


def worker_commands(processes: int) -> list[list[str]]:
    options = ("-k", "process", "-w", str(processes)) if processes > 1 else ()
    return [[sys.executable, "-m", "huey.bin.huey_consumer", f"{__name__}.app", "-q", *options]]


class Client:
    def submit(self, number: int) -> None:
        TASKS["job"](job.input_of(number))

    def execute(self, number: int) -> None:
        assert TASKS["job"](job.input_of(number)).get(blocking=True) == number

    def has_finished(self, jobs: int) -> bool:
        return bool(app.result_count() >= jobs)

    def close(self) -> None:
        app.storage.close()
