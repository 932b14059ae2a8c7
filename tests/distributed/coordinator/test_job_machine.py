"""What coordinators store is read by later releases."""

from __future__ import annotations

import gc
from dataclasses import replace
from typing import Any

import pytest

from holon_actors.distributed.consensus import NewerFormat
from holon_actors.distributed.consensus.machines import StateMismatch
from holon_actors.distributed.coordinator import stored_jobs
from holon_actors.distributed.coordinator.job_table import (
    Change,
    JobAccepted,
    JobFinished,
    StoredResults,
    TasksDone,
)
from holon_actors.distributed.coordinator.replicated_store import JobMachine
from holon_actors.distributed.messages import AddInput, OpenJob
from holon_actors.distributed.packed import Packed, pack, size_of, unpack
from tests.distributed.coordinator.stored_jobs import STORED, changes

RELEASES = ["release_0_2_0"]


def stored(name: str) -> Any:
    return unpack(Packed((STORED / name).read_bytes()))


def restored(parts: list[Any]) -> JobMachine:
    machine = JobMachine()
    for _ in machine.restore_parts(iter(parts)):
        pass
    return machine


def check(machine: JobMachine) -> None:
    table = machine.table
    assert table.epoch == 7
    assert {name: job.status for name, job in table.jobs.items()} == {
        "running": "running",
        "done": "done",
        "failed": "failed",
    }
    running, done = table.jobs["running"], table.jobs["done"]
    assert (running.opened.flow, running.opened.priority, running.total) == ("total", 3, 6)
    assert [unpack(piece.value) for piece in running.input if piece.value] == [[1, 2, 3, 4], [5, 6]]
    assert list(running.done) == [(0, 3)]
    assert [unpack(each.results) for each in done.results if each.results] == [21]
    assert (done.accepted_at, done.finished_at) == (1_700_000_000.0, 1_700_000_009.0)
    assert table.jobs["failed"].error == ["ValueError", "no"]


@pytest.mark.parametrize("release", RELEASES)
def test_the_log_and_the_snapshot_of_a_release_are_read(release: str) -> None:
    machine = JobMachine()
    for change in stored(f"{release}.log"):
        assert machine.apply(change)
    check(machine)
    check(restored(stored(f"{release}.snapshot")))


def test_a_job_of_a_later_release_may_have_more_fields() -> None:
    parts = stored(f"{RELEASES[-1]}.snapshot")
    check(restored([[*part, "more"] if isinstance(part, list) else part for part in parts]))


def test_a_snapshot_of_a_later_format_is_refused() -> None:
    with pytest.raises(StateMismatch) as raised:
        restored([{"format": "holon.jobs/3001", "epoch": 1}])
    assert isinstance(raised.value.__cause__, NewerFormat)
    assert raised.value.__cause__.needed == "holon-actors>=0.3.1"
    with pytest.raises(StateMismatch, match=r"holon\.kv/1"):
        restored([{"format": "holon.kv/1"}])


def test_a_snapshot_shows_the_jobs_as_they_were_when_it_was_begun() -> None:
    machine = JobMachine()
    made = changes()
    for change in made[:5]:
        machine.apply(change)
    parts = machine.snapshot_parts()
    for change in made[5:]:
        machine.apply(change)
    check(machine)
    before = restored(list(parts)).table.jobs
    assert {job.status for job in before.values()} == {"running"}
    assert not any(job.done.count or job.results for job in before.values())


def test_no_part_of_a_snapshot_is_much_larger_than_a_megabyte() -> None:
    machine = JobMachine()
    pieces = [AddInput("big", n, n + 1, pack([bytes(400_000)])) for n in range(20)]
    machine.apply(Change(1, JobAccepted(OpenJob("big", "total"), pieces, 0.0)))
    for n in range(20):
        results = StoredResults(n, n + 1, [(n, n + 1)], pack(bytes(400_000)))
        machine.apply(Change(1, TasksDone("big", results)))
    parts = list(machine.snapshot_parts())
    assert max(size_of(pack(part)) for part in parts) < 1_500_000
    assert restored(parts).table.jobs["big"].parts() == machine.table.jobs["big"].parts()


def test_changes_of_a_coordinator_that_leads_no_longer_do_not_count() -> None:
    machine = JobMachine()
    accepted = changes()[1]
    assert machine.apply(accepted)
    assert not machine.apply(replace(changes()[5], epoch=6))
    assert not machine.table.jobs["running"].done.count


def finished(count):
    machine = JobMachine()
    for number in range(count):
        job = f"job {number}"
        pieces = [AddInput(job, 0, 1, pack([number]), complete=True)]
        results = StoredResults(0, 1, [(0, 1)], pack([-number]))
        accepted = JobAccepted(OpenJob(job, "negate", durable=True), pieces, float(number))
        for change in (accepted, TasksDone(job, results), JobFinished(job, "done", None, 5.0)):
            machine.apply(Change(1, change))
    return machine


@pytest.mark.slow
def test_old_finished_jobs_are_no_work_for_the_garbage_collector_and_are_read_as_before(
    monkeypatch,
):
    monkeypatch.setattr(stored_jobs, "_RECENT", 10)
    finished(20)
    gc.collect()
    before = len(gc.get_objects())
    machine = finished(500)
    gc.collect()
    assert len(gc.get_objects()) - before < 500
    for table in (machine.table, restored(list(machine.snapshot_parts())).table):
        assert [unpack(job.results[0].results) for job in table.jobs.values()] == [
            [-number] for number in range(500)
        ]
        assert (table.jobs["job 3"].status, list(table.jobs["job 3"].done)) == ("done", [(0, 1)])
