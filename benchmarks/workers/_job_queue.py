"""A job queue under measurement: an empty database, a client in this process, and workers."""

import fcntl
import os
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

from benchmarks.workers import queue_apps
from benchmarks.workers._server_process import ServerFailed, running
from benchmarks.workers.durable_steps import new_store

POLL_S = 0.01
WARM_UP_JOBS = 3


class JobQueue:
    """What it starts ends with `stack`."""

    def __init__(self, stack: ExitStack, system: str, url: str, starts: Path) -> None:
        self.url = url
        self.app = import_module(f"{queue_apps.__name__}.{system}_app")
        self.app.install()
        self.client = stack.enter_context(closing(self.app.Client()))
        self._stack = stack
        self._starts = starts
        self._workers: list[subprocess.Popen[bytes]] = []

    def start_workers(self, processes: int) -> None:
        """Start workers, without waiting for them."""
        commands = self.app.worker_commands(processes)
        self._workers += [self._stack.enter_context(running(each)) for each in commands]

    def start_warm_worker(self) -> None:
        """Start one worker, and wait until it has finished a few jobs, which do not count."""
        self.start_workers(1)
        for number in range(WARM_UP_JOBS):
            self.client.submit(number)
        self.wait_finished(WARM_UP_JOBS)
        os.truncate(self._starts, 0)

    @contextmanager
    def holding_warm_processes(self, processes: int) -> Iterator[None]:
        """Start Celery's worker, let each process store results, and keep all busy in the block."""
        self.start_workers(processes)
        for _ in range(WARM_UP_JOBS):
            with self._holding(processes, has_result=True) as results:
                pass
            for result in results:
                result.get()
                result.forget()
        with self._holding(processes, has_result=False):
            yield

    @contextmanager
    def _holding(self, processes: int, *, has_result: bool) -> Iterator[list[Any]]:
        with self._starts.open() as gate:
            fcntl.flock(gate, fcntl.LOCK_EX)
            results = [
                self.client.submit_hold(gate.name, has_result=has_result) for _ in range(processes)
            ]
            self.wait_started(processes)
            os.truncate(self._starts, 0)
            yield results

    def wait_started(self, jobs: int) -> None:
        """Wait until so many jobs have started. This does not query the database."""
        self._wait(lambda: self.count_started() >= jobs)

    def count_started(self) -> int:
        """Return how many jobs have started."""
        return self._starts.stat().st_size // struct.calcsize(queue_apps.START_FORMAT)

    def wait_finished(self, jobs: int) -> None:
        """Wait until the queue has recorded the end of all its jobs."""
        self.wait_started(jobs)
        self._wait(lambda: self.client.has_finished(jobs))

    def start_times(self) -> dict[int, float]:
        """When each job has started, by its number. Raises `ServerFailed` if one ran twice."""
        starts = list(struct.iter_unpack(queue_apps.START_FORMAT, self._starts.read_bytes()))
        times = dict(starts)
        if len(times) != len(starts):
            raise ServerFailed("a job has started twice")
        return times

    def check_workers(self) -> None:
        """Raise `ServerFailed` if a worker has exited."""
        for worker in self._workers:
            if worker.poll() is not None:
                raise ServerFailed(f"a worker has exited with code {worker.returncode}")

    def _wait(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self.check_workers()
            time.sleep(POLL_S)


@contextmanager
def new_queue(
    system: str, store: str, *, flows: int, is_silent: bool, has_orders: bool
) -> Iterator[JobQueue]:
    """A queue on "postgres", "sqlite", "valkey" or "valkey-synced". A process can have only one."""
    with ExitStack() as stack:
        if store.startswith("valkey"):
            from benchmarks.workers._queues import BROKER, valkey

            stack.enter_context(valkey(syncs=store == "valkey-synced"))
            url = os.environ[BROKER]
        else:
            url = stack.enter_context(new_store(store))
        starts = stack.enter_context(tempfile.NamedTemporaryFile()).name
        os.environ[queue_apps.URL_VARIABLE] = url
        os.environ[queue_apps.STARTS_VARIABLE] = starts
        os.environ[queue_apps.FLOWS_VARIABLE] = str(flows)
        os.environ[queue_apps.SILENT_VARIABLE] = "1" if is_silent else ""
        os.environ[queue_apps.ORDERS_VARIABLE] = "1" if has_orders else ""
        os.environ["C_FORCE_ROOT"] = "1"  # for Celery
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # installed packages have their bytecode
        queue = JobQueue(stack, system, url, Path(starts))
        yield queue
        queue.check_workers()
