"""A job queue as applications use it: this process is a sync client, and workers are processes.

The options are the system and its store, as in `queue-drain-1 10000 pgqueuer postgres`. Holon also
takes `keys`, for a backlog with 1,000 keys, and `silent`, to send no notifications. In a
benchmark whose name ends with `-order`, the input of each job is an order.
"""

import multiprocessing
import os
import random
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from statistics import median
from time import monotonic, sleep
from typing import Any

import psutil

from benchmarks.workers._job_queue import JobQueue, new_queue
from benchmarks.workers._serve import WorkFunction, has_orders, options, serve, warm_up_size
from benchmarks.workers._server_process import cpu_s_below, tree_cpu_s
from benchmarks.workers.queue_apps import ISOLATION_VARIABLE

BATCH = 1_000
KEYS = 1_000
WRITERS = 16
ARRIVALS_PER_S = 20
TASK_PROCESSES = 8


def _pauses_s(count: int) -> list[float]:
    """Random, so that jobs do not arrive in step with a poll, and the same for each system."""
    rng = random.Random(0)
    return [rng.expovariate(ARRIVALS_PER_S) for _ in range(count)]


def _seconds(call: Callable[..., object], *arguments: Any) -> float:
    started = monotonic()
    call(*arguments)
    return monotonic() - started


def _rate(submit_all: Callable[[int], None], jobs: int) -> float:
    submit_all(warm_up_size(jobs))
    return jobs / _seconds(submit_all, jobs)


def _one_by_one(submit: Callable[[int], object], jobs: int) -> None:
    for number in range(jobs):
        submit(number)


def _in_batches(submit_many: Callable[[range], None], jobs: int) -> None:
    for first in range(0, jobs, BATCH):
        submit_many(range(jobs)[first : first + BATCH])


def to_start(queue: JobQueue, jobs: int) -> float:
    """The median seconds from the call of submit to the start of the job."""
    queue.start_warm_worker()
    submitted = []
    for number, pause_s in enumerate(_pauses_s(jobs)):
        sleep(pause_s)
        submitted.append(monotonic())
        queue.client.submit(number)
    queue.wait_started(jobs)
    return median(at - submitted[number] for number, at in queue.start_times().items())


def to_result(queue: JobQueue, jobs: int) -> float:
    """The median seconds from the call of submit to the result."""
    queue.start_warm_worker()
    waits = []
    for number, pause_s in enumerate(_pauses_s(1 + jobs)):
        sleep(pause_s)
        waits.append(_seconds(queue.client.execute, number))
    return median(waits[1:])


def submits(queue: JobQueue, jobs: int) -> float:
    """Jobs per second, each in a commit of its own."""
    return _rate(partial(_one_by_one, queue.client.submit), jobs)


def batch_submits(queue: JobQueue, jobs: int) -> float:
    """Jobs per second, in batches."""
    return _rate(partial(_in_batches, queue.client.submit_many), jobs)


def transaction_submits(queue: JobQueue, jobs: int) -> float:
    """Jobs per second, in one open transaction of the application."""
    import psycopg

    with psycopg.connect(queue.url) as connection, connection.transaction():
        return _rate(partial(_one_by_one, partial(queue.client.submit_in, connection)), jobs)


def batch_submits_cpu(queue: JobQueue, jobs: int) -> float:
    """The CPU seconds of the client and the database for each job, in batches."""
    _in_batches(queue.client.submit_many, warm_up_size(jobs))
    before = tree_cpu_s(psutil.Process())
    _in_batches(queue.client.submit_many, jobs)
    return (tree_cpu_s(psutil.Process()) - before) / jobs


def _fill_backlog(queue: JobQueue, jobs: int) -> None:
    if "keys" in options():
        _in_batches(partial(queue.client.submit_with_keys, keys=KEYS), jobs)
    elif hasattr(queue.client, "submit_many"):
        _in_batches(queue.client.submit_many, jobs)
    else:
        _one_by_one(queue.client.submit, jobs)
    _vacuum(queue)


def _vacuum(queue: JobQueue) -> None:
    if "postgres" in options():
        import psycopg

        with psycopg.connect(queue.url, autocommit=True) as connection:
            connection.execute("VACUUM ANALYZE")  # as autovacuum would have done


def drain(workers: int, queue: JobQueue, jobs: int) -> float:
    """Jobs per second, from the first start until all are recorded as finished."""
    _fill_backlog(queue, jobs)
    return _drain_rate(workers, queue, jobs)


def drain_slow_tasks(queue: JobQueue, jobs: int) -> float:
    """As `drain`, with jobs that wait as if for another service."""
    _one_by_one(queue.client.submit_slow, jobs)
    return _drain_rate(TASK_PROCESSES, queue, jobs)


def drain_warm(submit_method: str, queue: JobQueue, jobs: int) -> float:
    """Celery's tasks per second, from the release of the warm processes until all have finished."""
    with queue.holding_warm_processes(TASK_PROCESSES):
        _one_by_one(getattr(queue.client, submit_method), jobs)
        _vacuum(queue)
        released = monotonic()
    queue.wait_finished(jobs)
    seconds = monotonic() - released
    return len(queue.start_times()) / seconds


def drain_warm_cpu(queue: JobQueue, jobs: int) -> float:
    """The CPU seconds of Celery's warm worker and the database for each task."""
    with queue.holding_warm_processes(TASK_PROCESSES):
        _fill_backlog(queue, jobs)
        before = cpu_s_below(psutil.Process())
    queue.wait_finished(jobs)
    return _cpu_s_since(before) / jobs


def chord_delay(queue: JobQueue, chords: int) -> float:
    """The median seconds from the last task of a chord to the start of its callback."""
    with queue.holding_warm_processes(TASK_PROCESSES):
        queue.client.submit(0)
    queue.wait_finished(1)
    return float(median(queue.client.chord_delay_s() for _ in range(chords)))


def _drain_rate(workers: int, queue: JobQueue, jobs: int) -> float:
    queue.start_workers(workers)
    queue.wait_finished(jobs)
    finished = monotonic()
    return jobs / (finished - min(queue.start_times().values()))


def drain_cpu(queue: JobQueue, jobs: int) -> float:
    """The CPU seconds of the workers and the database for each job, after the first start."""
    _fill_backlog(queue, jobs)
    queue.start_workers(1)
    queue.wait_started(1)
    before = cpu_s_below(psutil.Process())
    jobs_left = max(jobs - queue.count_started(), 1)
    queue.wait_finished(jobs)
    return _cpu_s_since(before) / jobs_left


def _cpu_s_since(before: dict[int, float]) -> float:
    after = cpu_s_below(psutil.Process())
    return sum(cpu_s - before.get(pid, 0.0) for pid, cpu_s in after.items())


def idle(queue: JobQueue, milliseconds: int) -> float:
    """The share of a core that a worker without jobs and its database use."""
    queue.start_warm_worker()
    sleep(milliseconds / 2_000)  # pollers slow down after their last job
    before = cpu_s_below(psutil.Process())
    seconds = _seconds(sleep, milliseconds / 1_000)
    return _cpu_s_since(before) / seconds


def new_process(queue: JobQueue, runs: int) -> float:
    """The median seconds in which a process starts, submits one job and exits."""
    command = [sys.executable, "-c", f"from {queue.app.__name__} import Client; Client().submit(1)"]
    subprocess.check_call(command)  # writes the bytecode
    return median(_seconds(subprocess.check_call, command) for _ in range(runs))


def _write(new_client: Callable[[], Any], barrier: Any, jobs: int) -> tuple[float, float]:
    with closing(new_client()) as client:
        try:
            _one_by_one(client.submit, warm_up_size(jobs))
        finally:  # the others do not wait forever for one that has failed
            barrier.wait()
        started = monotonic()
        _one_by_one(client.submit, jobs)
        return started, monotonic()


def writers(queue: JobQueue, jobs: int) -> float:
    """Submits per second of many processes together, while a worker runs their jobs."""
    queue.start_warm_worker()
    each = max(jobs // WRITERS, 1)
    context = multiprocessing.get_context("fork")  # as web servers start theirs
    with context.Manager() as manager, ProcessPoolExecutor(WRITERS, context) as pool:
        write = partial(_write, queue.app.Client, manager.Barrier(WRITERS))
        starts, ends = zip(*pool.map(write, [each] * WRITERS), strict=True)
    return float(each * WRITERS / (max(ends) - min(starts)))


def _on_queue(work: Callable[[JobQueue, int], float], flows: int = 3) -> WorkFunction:
    def run(size: int) -> float:
        system, store, *others = options()
        is_silent = "silent" in others
        os.environ[ISOLATION_VARIABLE] = "process" if "process" in others else "thread"
        with new_queue(
            system, store, flows=flows, is_silent=is_silent, has_orders=has_orders()
        ) as queue:
            return work(queue, size)

    return run


WORKS = {
    "queue-start": _on_queue(to_start),
    "queue-result": _on_queue(to_result),
    "queue-submit": _on_queue(submits),
    "queue-submit-many": _on_queue(batch_submits),
    "queue-submit-many-cpu": _on_queue(batch_submits_cpu),
    "queue-drain-cpu": _on_queue(drain_cpu),
    "queue-transaction": _on_queue(transaction_submits),
    "queue-drain-1": _on_queue(partial(drain, 1)),
    "queue-drain-2": _on_queue(partial(drain, 2)),
    "queue-keys": _on_queue(partial(drain, 1)),
    "queue-idle": _on_queue(idle, flows=300),
    "queue-new-process": _on_queue(new_process),
    "queue-notify": _on_queue(writers),
    "slots-thread": _on_queue(partial(drain, TASK_PROCESSES)),
    "slots-process": _on_queue(partial(drain, TASK_PROCESSES)),
    "slots-thread-slow": _on_queue(drain_slow_tasks),
    "slots-process-slow": _on_queue(drain_slow_tasks),
    "celery-submit": _on_queue(submits),
    "celery-drain": _on_queue(partial(drain_warm, "submit")),
    "celery-drain-cpu": _on_queue(drain_warm_cpu),
    "celery-drain-slow": _on_queue(partial(drain_warm, "submit_slow")),
    "celery-drain-hooks": _on_queue(partial(drain_warm, "submit_with_hooks")),
    "celery-chord": _on_queue(chord_delay),
}

if __name__ == "__main__":
    serve(WORKS | {f"{name}-sqlite": work for name, work in WORKS.items()})
