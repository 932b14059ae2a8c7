"""Celery, with Valkey as its broker and result backend."""

import gc
import sys

from celery import Celery

from benchmarks.workers.queue_apps import job

app = Celery("bench", broker=job.URL, backend=f"{job.URL}/1")
TASKS = {name: app.task(job.run_json, name=name) for name in job.NAMES}


def install() -> None:
    """Valkey has no tables."""


def worker_commands(processes: int) -> list[list[str]]:
    options = ("-c", str(processes), "--without-gossip", "--without-mingle", "-l", "error")
    return [
        [sys.executable, "-W", "ignore", "-m", "celery", "-q", "-A", __name__, "worker", *options]
    ]


class Client:
    def submit(self, number: int) -> None:
        TASKS["job"].delay(job.json_of(number))

    def execute(self, number: int) -> None:
        assert TASKS["job"].delay(job.json_of(number)).get() == number

    def has_finished(self, jobs: int) -> bool:
        return bool(app.backend.client.dbsize() >= jobs)

    def close(self) -> None:
        gc.collect()  # results unsubscribe when they are freed, which needs the broker
        app.close()
