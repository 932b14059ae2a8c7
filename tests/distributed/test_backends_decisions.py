"""The pure decisions of backends: slots, keys, requests to an autoscaler, and moves on Dask."""

from __future__ import annotations

import pytest

from holon_actors.distributed.backends.capacity import (
    missing_slots,
    shares_of,
    slots_by_labels,
    worker_of_key,
)
from holon_actors.distributed.backends.cluster import Capacity, Task
from holon_actors.distributed.backends.dask_moves import (
    GiveUp,
    Move,
    TaskState,
    WorkerLoad,
    next_step,
)
from holon_actors.distributed.messages import RunBatch

NONE: frozenset[str] = frozenset()
GPU = frozenset({"gpu"})


def test_a_label_has_as_many_slots_as_its_resource_allows() -> None:
    workers = [Capacity(8, {"gpu": 2, "half": 0.5}), Capacity(1, {"gpu": 4}), Capacity(3)]
    assert slots_by_labels(workers) == {GPU: 3, NONE: 9}


def test_the_coordinator_sees_all_slots_in_a_bounded_number_of_shares() -> None:
    shares = shares_of([Capacity(4, {"gpu": 1}), Capacity(2)])
    assert shares == {(GPU, 1): 1, (NONE, 1): 3, (NONE, 2): 2}
    large = shares_of([Capacity(1)] * 1_001)
    assert (len(large), sum(large.values())) == (16, 1_001)


def test_a_worker_that_leaves_moves_only_its_own_keys() -> None:
    workers = {f"w{number}": Capacity(1) for number in range(4)}
    before = {key: worker_of_key(key, NONE, workers) for key in map(str, range(100))}
    assert set(before.values()) == set(workers)
    del workers["w0"]
    moved = {key for key in before if worker_of_key(key, NONE, workers) != before[key]}
    assert moved == {key for key in before if before[key] == "w0"}
    assert worker_of_key("a", GPU, workers) is None


@pytest.mark.parametrize(
    ("waiting", "waited", "slots", "batch_s", "missing"),
    [
        pytest.param(1, 0, 0, 0.5, 1, id="from zero at once"),
        pytest.param(1_000, 0, 4, 0.5, 0, id="not for a burst"),
        pytest.param(1_000, 1_000, 4, 0.001, 4, id="quick batches double it"),
        pytest.param(30, 30, 4, 60.0, 30, id="slow batches get a slot each"),
        pytest.param(10**6, 10**6, 4, 60.0, 256, id="bounded"),
    ],
)
def test_the_request_follows_the_backlog(
    waiting: int, waited: int, slots: int, batch_s: float, missing: int
) -> None:
    found = missing_slots({NONE: waiting}, {NONE: waited}, {GPU: slots}, batch_s)
    assert found.get(NONE, 0) == missing


def task(worker: str | None = None, requires: list[str] | None = None) -> Task:
    return Task(RunBatch(1, 1, "f", None, 0, 1, [], requires=requires), [], worker)


def workers(**used: int) -> dict[str, WorkerLoad]:
    return {name: WorkerLoad(1, {}, threads, {}) for name, threads in used.items()}


AT_A = TaskState("processing", "a", None)


def test_an_unstarted_task_moves_to_an_idle_worker_once_it_is_overdue() -> None:
    loads = workers(a=3, b=0)
    assert next_step(task(), AT_A, loads, is_overdue=False) is None
    assert next_step(task(), AT_A, loads, is_overdue=True) == Move("b")
    assert next_step(task(), AT_A, loads, is_overdue=True) is None  # `b` is taken now


def test_an_unstarted_task_leaves_a_paused_worker_even_if_all_others_are_busy() -> None:
    assert next_step(task(), AT_A, workers(b=1), is_overdue=False) == Move(None)


def test_a_task_with_a_key_stays_while_its_worker_runs() -> None:
    assert next_step(task("a"), AT_A, workers(a=3, b=0), is_overdue=True) is None
    step = next_step(task("a"), AT_A, workers(b=0), is_overdue=False)
    assert isinstance(step, GiveUp)
    assert not step.has_started


def test_a_task_moves_only_to_a_worker_whose_resource_is_free() -> None:
    loads = {name: WorkerLoad(4, {"gpu": 1}, 1, {"gpu": 1}) for name in "ab"} | workers(c=0)
    assert next_step(task(requires=["gpu"]), AT_A, loads, is_overdue=True) is None


def test_a_started_task_is_lost_only_with_its_worker() -> None:
    assert next_step(task(), TaskState("processing", "a", "a"), {}, is_overdue=True) is None
    lost = next_step(task(), TaskState("no-worker", None, "a"), {}, is_overdue=False)
    assert lost == GiveUp("worker a was lost", has_started=True)
