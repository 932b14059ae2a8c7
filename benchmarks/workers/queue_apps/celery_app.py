"""Celery, with Valkey as its broker and result backend."""

import fcntl
import gc
import sys
import time
from pathlib import Path
from typing import Any

from celery import Celery, chord

from benchmarks.workers.queue_apps import job

app = Celery("bench", broker=job.URL, backend=f"{job.URL}/1")
TASKS = {name: app.task(job.run_json, name=name) for name in job.NAMES}
SLOW_TASK_S = 0.05
CHORD_TASKS = 10


def _run_slowly(number: int) -> int:
    job.run_json(number)
    time.sleep(SLOW_TASK_S)
    return number


def _hold(gate: str) -> None:
    """Keep a process busy until the file `gate` is unlocked."""
    job.run_json(0)
    with Path(gate).open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)


def _now() -> float:
    return time.monotonic()


def _seconds_since_last(times: list[float]) -> float:
    return time.monotonic() - max(times)


def _on_success(*_: object) -> None:
    """Celery calls this hook only after it has stored the result."""


run_with_hooks = app.task(job.run_json, name="hooks", track_started=True, on_success=_on_success)
run_slowly = app.task(_run_slowly)
hold = app.task(_hold)
now = app.task(_now)
seconds_since_last = app.task(_seconds_since_last)


def install() -> None:
    """Valkey has no tables."""


def worker_commands(processes: int, module: str = __name__) -> list[list[str]]:
    options = ("-c", str(processes), "--without-gossip", "--without-mingle", "-l", "error")
    return [
        [sys.executable, "-W", "ignore", "-m", "celery", "-q", "-A", module, "worker", *options]
    ]


class Client:
    def submit(self, number: int) -> None:
        TASKS["job"].delay(job.json_of(number))

    def execute(self, number: int) -> None:
        assert TASKS["job"].delay(job.json_of(number)).get() == number

    def submit_slow(self, number: int) -> None:
        run_slowly.delay(number)

    def submit_with_hooks(self, number: int) -> None:
        run_with_hooks.delay(job.json_of(number))

    def submit_hold(self, gate: str, *, has_result: bool) -> Any:
        return hold.apply_async([gate], ignore_result=not has_result)

    def chord_delay_s(self) -> float:
        """Run a chord, and return the time from its last task to its callback."""
        return float(chord([now.s() for _ in range(CHORD_TASKS)])(seconds_since_last.s()).get())

    def has_finished(self, jobs: int) -> bool:
        return bool(app.backend.client.dbsize() >= jobs)

    def close(self) -> None:
        gc.collect()  # results unsubscribe when they are freed, which needs the broker
        app.close()
