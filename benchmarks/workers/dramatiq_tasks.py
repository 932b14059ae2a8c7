"""Dramatiq on Valkey, with two processes of one thread each."""

import os
import sys
from functools import partial
from importlib import import_module

from benchmarks.workers._queues import broker_with
from benchmarks.workers._serve import serve
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, rate, slices

APP = "benchmarks.workers._dramatiq_app"
RESULT_MS = 120_000


def measured(name: str, count: int) -> float:
    """See `rate`."""
    options = ("--processes", str(WORKERS), "--threads", "1", "--log-file", os.devnull)
    with broker_with([sys.executable, "-m", "dramatiq", APP, *options]):
        task = getattr(import_module(APP), name)  # it needs the broker's address

        def run(items: range) -> list[int]:
            results: list[int] = []
            for wave in slices(items, JOBS_IN_FLIGHT):
                sent = [task.send(item) for item in wave]
                results += [each.get_result(block=True, timeout=RESULT_MS) for each in sent]
            return results

        return rate(run, count)


if __name__ == "__main__":
    jobs = partial(measured, "same")
    serve({"cpu-jobs": jobs, "cpu-jobs-raft": jobs, "cpu-1ms": partial(measured, "busy")})
