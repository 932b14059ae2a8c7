"""A queue of DBOS. The job is a workflow without steps."""

import os
import signal
import sys
from typing import Any

from dbos import DBOS, DBOSClient
from sqlalchemy import create_engine

from benchmarks.workers.queue_apps import job

JOB: Any = {"queue_name": "jobs", "workflow_name": "job"}


def _launch() -> None:
    settings: Any = {
        "name": "bench",
        "application_version": "1",
        "executor_id": str(os.getpid()),
        "system_database_url": job.URL,
        "log_level": "ERROR",
        "run_admin_server": False,
        "enable_otlp": False,
    }
    DBOS(config=settings)
    for name in job.NAMES:

        @DBOS.workflow(name=name)  # it stores the name in the function
        def run(value: job.Input) -> int:
            return job.run(value)

    DBOS.launch()
    DBOS.register_queue("jobs")


def install() -> None:
    _launch()
    DBOS.destroy()


def worker_commands(processes: int) -> list[list[str]]:
    return processes * [[sys.executable, "-m", __name__]]


class Client:
    def __init__(self) -> None:
        self._client = DBOSClient(system_database_url=job.URL)
        self._database = create_engine(job.URL.replace("postgresql", "postgresql+psycopg", 1))

    def submit(self, number: int) -> None:
        self._client.enqueue(JOB, job.input_of(number))

    def submit_many(self, numbers: range) -> None:
        with self._database.begin() as transaction:
            for number in numbers:
                self._client.enqueue_in_transaction(transaction, JOB, job.input_of(number))

    def execute(self, number: int) -> None:
        assert self._client.enqueue(JOB, job.input_of(number)).get_result() == number

    def has_finished(self, jobs: int) -> bool:
        return not self._client.list_workflows(status=["ENQUEUED", "PENDING"], limit=1)

    def close(self) -> None:
        self._client.destroy()
        self._database.dispose()


if __name__ == "__main__":
    _launch()
    signal.pause()
