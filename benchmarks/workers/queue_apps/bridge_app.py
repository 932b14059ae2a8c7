"""The application of `celery_app.py` with `use_holon`."""

from benchmarks.workers.queue_apps import celery_app, job
from holon_actors import blocking
from holon_actors.integrations.celery import use_holon

app = celery_app.app
use_holon(app, store=job.URL)


def install() -> None:
    with blocking.DurableEngine(job.URL) as engine:
        engine.jobs(1)


def worker_commands(processes: int) -> list[list[str]]:
    return celery_app.worker_commands(processes, __name__)


class Client(celery_app.Client):
    def __init__(self) -> None:
        self._engine = blocking.DurableEngine(job.URL)

    def has_finished(self, jobs: int) -> bool:
        return not any(self._engine.jobs(1, status=status) for status in ("queued", "running"))

    def close(self) -> None:
        self._engine.shutdown()
