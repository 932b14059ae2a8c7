"""One `holon worker` with as many slots as Celery's has processes, and sync flows."""

import os
import sys
import time

from benchmarks.workers.queue_apps import ISOLATION_VARIABLE, job
from holon_actors import blocking, flow

SLOTS = 8
SLOW_JOB_S = 0.05
# Without a limit of its own, a flow gets only as many processes as there are cores, or four.
IN_PROCESSES = {"isolation": "process", "max_concurrency": SLOTS}
OPTIONS = IN_PROCESSES if os.environ[ISOLATION_VARIABLE] == "process" else {}


@flow(**OPTIONS)
def empty(number: int) -> int:
    return job.run(number)


@flow(**OPTIONS)
def slow(number: int) -> int:
    job.run(number)
    time.sleep(SLOW_JOB_S)
    return number


def install() -> None:
    with blocking.DurableEngine(job.URL) as engine:
        engine.jobs(1)


def worker_commands(slots: int) -> list[list[str]]:
    options = ("--store", job.URL, "--concurrency", str(slots))
    return [[sys.executable, "-m", "holon_actors", "worker", __file__, *options]]


class Client:
    def __init__(self) -> None:
        self._engine = blocking.DurableEngine(job.URL)

    def submit_many(self, numbers: range) -> None:
        self._engine.submit_many("empty", numbers)

    def submit_slow(self, number: int) -> None:
        self._engine.submit("slow", number)

    def has_finished(self, jobs: int) -> bool:
        return not any(self._engine.jobs(1, status=status) for status in ("queued", "running"))

    def close(self) -> None:
        self._engine.shutdown()
