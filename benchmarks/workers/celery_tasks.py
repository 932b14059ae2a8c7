"""Celery on Valkey, with a pool of two processes."""

import gc
import sys
from functools import partial
from importlib import import_module

from celery import group

from benchmarks.workers._queues import broker_with
from benchmarks.workers._serve import serve
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, rate, slices

APP = "benchmarks.workers._celery_app"


def measured(name: str, count: int) -> float:
    """See `rate`."""
    worker = ("worker", "-c", str(WORKERS), "--without-gossip", "--without-mingle", "-l", "error")
    with broker_with([sys.executable, "-W", "ignore", "-m", "celery", "-q", "-A", APP, *worker]):
        task = getattr(import_module(APP), name)  # it needs the broker's address

        def run(items: range) -> list[int]:
            waves = slices(items, JOBS_IN_FLIGHT)
            return [each for wave in waves for each in group(map(task.s, wave))().get()]

        result = rate(run, count)
        gc.collect()  # results unsubscribe when they are freed, which needs the broker
        return result


if __name__ == "__main__":
    serve({"cpu-jobs": partial(measured, "same"), "cpu-1ms": partial(measured, "busy")})
