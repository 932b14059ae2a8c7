"""`holon worker`, and a blocking client that submits by name."""

import os
import sys
from typing import Any

from benchmarks.workers.queue_apps import SILENT_VARIABLE, job
from holon_actors import blocking, flow

globals().update({f"flow_{name}": flow(job.run_async, name=name) for name in job.NAMES})

if os.environ[SILENT_VARIABLE]:
    from unittest.mock import patch

    # Unlike an assignment, this fails if the method has been renamed.
    patch("holon_actors.storage.postgres_store.PostgresStore.notify", lambda *_: None).start()


def install() -> None:
    with blocking.DurableEngine(job.URL) as engine:
        engine.jobs(1)


def worker_commands(processes: int) -> list[list[str]]:
    return processes * [
        [sys.executable, "-m", "holon_actors", "worker", __file__, "--store", job.URL]
    ]


class Client:
    def __init__(self) -> None:
        self._engine = blocking.DurableEngine(job.URL)

    def submit(self, number: int) -> None:
        self._engine.submit("job", job.input_of(number))

    def submit_in(self, connection: Any, number: int) -> None:
        self._engine.submit("job", job.input_of(number), connection=connection)

    def submit_many(self, numbers: range) -> None:
        self._engine.submit_many("job", map(job.input_of, numbers))

    def submit_with_keys(self, numbers: range, keys: int) -> None:
        self._engine.submit_many("job", numbers, key=lambda number: f"key-{number % keys}")

    def execute(self, number: int) -> None:
        assert self._engine.submit("job", job.input_of(number)).result() == number

    def has_finished(self, jobs: int) -> bool:
        return not any(
            self._engine.jobs(1, status=each, flow="job") for each in ("queued", "running")
        )

    def close(self) -> None:
        self._engine.shutdown()
