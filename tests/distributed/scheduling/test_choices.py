"""Which tasks go first, in which batches, and to which worker."""

from __future__ import annotations

import random
from collections import Counter

from holon_actors.distributed.scheduling import Assignment, JobPlan, Scheduler, SchedulingSettings
from holon_actors.mesh.balancing.pool import StrategyName

FLOW = ("square", None)


def scheduler_of(
    *slots: int, strategy: StrategyName = "least-loaded", settings: SchedulingSettings | None = None
) -> Scheduler:
    scheduler = Scheduler(strategy, settings, rng=random.Random(1))
    for number, count in enumerate(slots, 1):
        scheduler.add_worker(f"w{number}", count, {FLOW: True}, 0.0)
    return scheduler


def finish(scheduler: Scheduler, assignment: Assignment, task_s: float) -> int:
    """Report a batch as done. Returns the number of its tasks."""
    start, stop = assignment.span
    scheduler.on_done(assignment.number, start, stop, task_s * (stop - start))
    return stop - start


def run(scheduler: Scheduler, task_s: float = 1.0) -> list[Assignment]:
    """Run all tasks, and return the assignments in their order."""
    assignments, now = [], 0.0
    while waiting := list(scheduler.assign(now)):
        now += task_s
        for assignment in waiting:
            assignments.append(assignment)
            finish(scheduler, assignment, task_s)
    return assignments


def test_jobs_of_a_higher_priority_go_first() -> None:
    scheduler = scheduler_of(1)
    for job, priority in (("low", -1), ("usual", 0), ("high", 5)):
        scheduler.add_job(JobPlan(id=job, flow=FLOW, count=3, priority=priority), 0.0)
    order = [assignment.job.plan.id for assignment in run(scheduler)]
    assert order == ["high"] * 3 + ["usual"] * 3 + ["low"] * 3


def test_jobs_of_one_priority_take_turns() -> None:
    scheduler = scheduler_of(1)
    for job in "abc":
        scheduler.add_job(JobPlan(id=job, flow=FLOW, count=3), 0.0)
    assert [assignment.job.plan.id for assignment in run(scheduler)] == list("abcabcabc")


def test_round_robin_gives_each_worker_the_same_number_of_batches() -> None:
    scheduler = scheduler_of(4, 4, 4, strategy="round-robin")
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=300), 0.0)
    counts = Counter(assignment.worker.name for assignment in run(scheduler))
    assert max(counts.values()) - min(counts.values()) <= 1


def test_least_loaded_fills_workers_by_their_size() -> None:
    scheduler = scheduler_of(2, 6)
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=4), 0.0)
    counts = Counter(assignment.worker.name for assignment in scheduler.assign(0.0))
    assert counts == {"w2": 3, "w1": 1}


def test_jobs_with_one_key_go_to_one_worker_and_stay_there_when_others_join() -> None:
    scheduler = scheduler_of(4, 4, 4, strategy="consistent-hash")
    places: dict[str, set[str]] = {}
    for repeat in range(3):
        for number in range(20):
            plan = JobPlan(id=f"{repeat}/{number}", flow=FLOW, count=1, hash_key=f"user {number}")
            scheduler.add_job(plan, 0.0)
            (assignment,) = run(scheduler)
            places.setdefault(f"user {number}", set()).add(assignment.worker.name)
    assert all(len(workers) == 1 for workers in places.values())
    assert len(set.union(*places.values())) == 3


def test_batches_grow_with_short_tasks_and_stay_single_with_long_ones() -> None:
    scheduler = scheduler_of(2, 2)
    scheduler.add_job(JobPlan(id="short", flow=FLOW, count=100_000), 0.0)
    sizes = [assignment.span[1] - assignment.span[0] for assignment in run(scheduler, 0.0001)]
    assert sizes[0] == 1
    assert max(sizes) == 500  # 0.05 s
    assert sizes[-1] < 50  # so that all workers end at the same time
    scheduler.add_job(JobPlan(id="long", flow=FLOW, count=50), 0.0)
    assert {assignment.span[1] - assignment.span[0] for assignment in run(scheduler, 2.0)} == {1}


def test_slices_adapt_to_the_time_of_an_element() -> None:
    scheduler = scheduler_of(2)
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=100_000, partition=True), 0.0)
    sizes = [assignment.span[1] - assignment.span[0] for assignment in run(scheduler, 0.001)]
    assert sizes[0] == 100_000 // 64
    assert sizes[10] == 250  # 0.25 s


def test_a_worker_that_refuses_gets_nothing_for_a_while() -> None:
    scheduler = scheduler_of(1, 1)
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=2), 0.0)
    refused, kept = scheduler.assign(0.0)
    scheduler.on_rejected(refused.number, until=5.0)
    assert list(scheduler.assign(1.0)) == []
    finish(scheduler, kept, 1.0)
    (again,) = scheduler.assign(1.0)
    assert (again.worker, again.span) == (kept.worker, refused.span)
    scheduler.on_rejected(again.number, until=9.0)
    (last,) = scheduler.assign(5.0)
    assert last.worker is refused.worker


def test_a_worker_that_drains_gets_nothing_and_its_results_count() -> None:
    scheduler = scheduler_of(1, 1)
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=4), 0.0)
    first, second = scheduler.assign(0.0)
    scheduler.drain_worker(first.worker.name)
    assert finish(scheduler, first, 1.0) == 1
    finish(scheduler, second, 1.0)
    assert {assignment.worker for assignment in run(scheduler)} == {second.worker}
    assert scheduler.jobs["a"].done.count == 4


def straggling(*, repeatable: bool = True, **settings: float) -> list[Assignment]:
    """Return the copies of a task that takes ten times as long as the others."""
    scheduler = scheduler_of(1, 1, settings=SchedulingSettings(**settings))
    scheduler.add_job(JobPlan(id="a", flow=FLOW, count=11, repeatable=repeatable), 0.0)
    slow, other = scheduler.assign(0.0)
    now = 0.0
    while other is not None:
        now += 1.0
        assert list(scheduler.copy_stragglers(now)) == []
        finish(scheduler, other, 1.0)
        other = next(scheduler.assign(now), None)
    copies = list(scheduler.copy_stragglers(now + 1.0))
    assert all(copy.span == slow.span and copy.worker is not slow.worker for copy in copies)
    return copies


def test_a_straggler_gets_one_copy_once_nothing_else_waits_and_only_on_request() -> None:
    assert len(straggling(straggler_factor=3)) == len(straggling(straggler_min=1)) == 1
    assert straggling() == []


def test_a_task_that_may_run_once_only_gets_no_copy() -> None:
    assert straggling(repeatable=False, straggler_factor=3) == []


def test_slices_end_where_the_input_was_cut_unless_they_take_long() -> None:
    for task_s, whole in ((1e-6, True), (1.0, False)):
        scheduler = scheduler_of(1, 1)
        scheduler.add_job(JobPlan(id="a", flow=FLOW, partition=True), 0.0)
        for start in range(0, 1_000, 100):
            scheduler.extend("a", start, start + 100)
        assignments = run(scheduler, task_s)
        assert sum(assignment.span[1] - assignment.span[0] for assignment in assignments) == 1_000
        # From task 200 on, the pace is known.
        later = [assignment for assignment in assignments if assignment.span[0] >= 200]
        assert all(assignment.span[1] % 100 == 0 for assignment in later) == whole


def crash_twice(scheduler: Scheduler, job: str) -> None:
    """Add a job whose task has to run alone."""
    scheduler.add_job(JobPlan(id=job, flow=FLOW, count=1), 0.0)
    for _ in range(2):
        (assignment,) = scheduler.assign(0.0)
        scheduler.lose_assignment(assignment.number)


def test_a_task_that_has_to_run_alone_begins_beside_a_task_that_waits_for_it() -> None:
    scheduler = scheduler_of(2)
    scheduler.add_job(JobPlan(id="parent", flow=FLOW, count=1), 0.0)
    list(scheduler.assign(0.0))
    crash_twice(scheduler, "child")
    assert not list(scheduler.assign(0.0))
    scheduler.set_slots("w1", blocked=0, waiting=1)
    assert [assignment.job.plan.id for assignment in scheduler.assign(0.0)] == ["child"]


def test_a_task_that_runs_alone_lets_one_other_run_while_it_waits() -> None:
    scheduler = scheduler_of(4)
    crash_twice(scheduler, "parent")
    scheduler.add_job(JobPlan(id="child", flow=FLOW, count=5), 0.0)
    assert [assignment.job.plan.id for assignment in scheduler.assign(0.0)] == ["parent"]
    scheduler.set_slots("w1", blocked=0, waiting=1)
    assert [assignment.job.plan.id for assignment in scheduler.assign(0.0)] == ["child"]


def test_a_worker_that_was_kept_free_for_a_cancelled_task_gets_others() -> None:
    scheduler = scheduler_of(2)
    crash_twice(scheduler, "cancelled")
    scheduler.set_slots("w1", blocked=1, waiting=0)
    assert not list(scheduler.assign(0.0))
    scheduler.remove_job("cancelled")
    scheduler.add_job(JobPlan(id="next", flow=FLOW, count=1), 0.0)
    assert [assignment.job.plan.id for assignment in scheduler.assign(0.0)] == ["next"]


def test_nothing_is_kept_for_the_keys_of_workers_that_are_gone() -> None:
    scheduler = scheduler_of()
    job = scheduler.add_job(JobPlan(id="a", flow=FLOW, count=100, hash_key="key"), 0.0)
    for number in range(10):
        scheduler.add_worker(f"w{number}", 1, {FLOW: True}, 0.0)
        (assignment,) = scheduler.assign(0.0)
        finish(scheduler, assignment, 1.0)
        scheduler.lose_worker(f"w{number}")
    assert not job.work.whole.parts
