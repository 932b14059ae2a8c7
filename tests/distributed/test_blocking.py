"""The blocking coordinator, used without an event loop, with a worker in this process."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from itertools import count

import pytest

from holon_actors import flow
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.blocking import Coordinator
from holon_actors.blocking._loop import Loop
from holon_actors.distributed import JobCancelled, Worker

pytestmark = pytest.mark.system


@flow
def double(x: int) -> int:
    if x < 0:
        raise ValueError(f"{x} is negative")
    return 2 * x


@flow
def total(data: list[int]) -> int:
    return sum(data)


@pytest.fixture(scope="module")
def coordinator() -> Iterator[Coordinator]:
    loop = Loop("worker")
    worker = loop.call(Worker, bind="tcp://127.0.0.1:0", flows=[double, total], heartbeat=30.0)
    loop.run(worker.start())
    with Coordinator([endpoint_url(str(worker.system.endpoint))], heartbeat=30.0) as coordinator:
        yield coordinator
    loop.run(worker.stop())
    loop.close()


def test_a_flow_runs_on_a_worker(coordinator: Coordinator) -> None:
    assert coordinator.execute(double, 4) == 8
    assert coordinator.execute(total, [1, 2, 3], partition="data", reduce=sum) == 6


def test_a_map_yields_results_in_order(coordinator: Coordinator) -> None:
    assert list(coordinator.map(double, range(5_000))) == [2 * x for x in range(5_000)]
    assert list(coordinator.map(double, [])) == []


def test_the_input_of_a_map_is_read_in_the_thread_of_the_caller(coordinator: Coordinator) -> None:
    threads = set()

    def items() -> Iterator[int]:
        for number in range(10):
            threads.add(threading.get_ident())
            yield number

    assert sum(coordinator.map(double, items())) == 90
    assert threads == {threading.get_ident()}


def test_an_endless_map_ends_with_its_loop(coordinator: Coordinator) -> None:
    for result in coordinator.map(double, count()):
        if result == 2_000:
            break
    assert coordinator.execute(double, 1) == 2


def test_errors_of_tasks_and_of_the_input_reach_the_caller(coordinator: Coordinator) -> None:
    with pytest.raises(ValueError, match="-1 is negative"):
        list(coordinator.map(double, [1, 2, -1]))

    def broken() -> Iterator[int]:
        yield 1
        raise OSError("the file is gone")

    with pytest.raises(OSError, match="the file is gone"):
        list(coordinator.map(double, broken()))


def test_a_job_is_submitted_found_and_cancelled(coordinator: Coordinator) -> None:
    job = coordinator.submit(double, 21)
    assert job.result() == 42
    assert job.status == "done"
    assert (job.progress.done, job.progress.total) == (1, 1)
    assert coordinator.job(job.id).result() == 42
    assert job.id in [info.id for info in coordinator.jobs()]
    assert coordinator.describe(job.id).info.status == "done"
    lost = coordinator.submit("unknown", 1)
    assert coordinator.cancel(lost.id).status == "cancelled"
    with pytest.raises(JobCancelled):
        lost.result()
