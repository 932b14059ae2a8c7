"""The planner, in single steps and as a state machine that Hypothesis drives."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from holon_actors.flows.stages import Limit
from holon_actors.runtime.errors import EngineOverloaded
from holon_actors.runtime.planner import (
    SLICE_S,
    ExecutionLimits,
    GrantNotHeld,
    GrantTable,
    Pace,
    Permit,
    Planner,
    SlotGrant,
)
from holon_actors.runtime.rate_limit import RateLimit, TokenBucket
from tests.support.soak import runs


@dataclass(eq=False)
class Job:
    isolation: str = "thread"
    deadline: float | None = None
    nested: bool = False
    is_quick: bool = False
    rank: tuple[float, int] | None = None
    waiting: bool = False
    limits: ExecutionLimits | None = None
    permits: tuple[Permit, ...] = ()
    parked: bool = False
    is_done: bool = False

    def done(self) -> bool:
        return self.is_done


def make(
    max_concurrency: int = 2, queue_size: int = 100, rate: RateLimit | None = None
) -> Planner[Job]:
    return Planner(
        max_concurrency=max_concurrency,
        queue_size=queue_size,
        ageing_s=1.0,
        bucket=None if rate is None else TokenBucket(rate, 0.0),
        now=0.0,
    )


def fill(planner: Planner[Job], count: int, **values: Any) -> list[Job]:
    jobs = [Job(**values) for _ in range(count)]
    for job in jobs:
        planner.queue.push(job, 0, 0.0)
    return jobs


def grow_slices(planner: Planner[Job]) -> None:
    """Finish short jobs until the planner makes slices."""
    for _ in range(8):
        fill(planner, 1)
        (grant,) = planner.plan(0.0, False).grants
        grant.unstarted.clear()
        planner.finish(grant, 1, 0.0)


def test_each_free_slot_gets_one_job_as_long_as_nothing_is_known_about_them() -> None:
    planner = make(max_concurrency=2)
    jobs = fill(planner, 5)
    grants = planner.plan(0.0, False).grants
    assert [list(grant.unstarted) for grant in grants] == [[jobs[0]], [jobs[1]]]
    assert planner.plan(0.0, False).grants == []


@pytest.mark.parametrize("is_limited", [False, True])
def test_a_job_that_is_over_makes_room_before_its_grant_is_finished(is_limited: bool) -> None:
    planner = make(max_concurrency=4 if is_limited else 1, queue_size=1)
    limits = ExecutionLimits((Limit.of(1),), ()) if is_limited else None  # type: ignore[arg-type]
    for _ in range(2):
        planner.push(Job(limits=limits), 0, 0.0)
    (grant,) = planner.plan(0.0, False).grants
    grant.owner = grant.unstarted.pop()
    grant.owner.is_done, grant.state = True, "abandoned"  # its thread still runs
    with pytest.raises(EngineOverloaded):
        planner.check_capacity(0.0, limits)
    grant.state = "running"
    planner.check_capacity(0.0, limits)
    planner.push(Job(limits=limits), 0, 0.0)
    with pytest.raises(EngineOverloaded):
        planner.check_capacity(0.0, limits)


def test_short_jobs_come_in_slices_that_leave_a_share_to_every_free_slot() -> None:
    planner = make(max_concurrency=2)
    grow_slices(planner)
    fill(planner, 10)
    grants = planner.plan(0.0, False).grants
    assert [len(grant.unstarted) for grant in grants] == [5, 5]


def test_a_slice_that_overran_ends_slices_and_returns_its_rest() -> None:
    planner = make(max_concurrency=1)
    grow_slices(planner)
    jobs = fill(planner, 10)
    (grant,) = planner.plan(0.0, False).grants
    assert len(grant.unstarted) == 10
    grant.unstarted.popleft()
    planner.finish(grant, 1, 2 * SLICE_S)
    (grant,) = planner.plan(0.0, False).grants
    assert list(grant.unstarted) == [jobs[1]]


def test_a_slice_that_overran_with_many_short_jobs_shrinks_in_proportion() -> None:
    planner = make(max_concurrency=1)
    grow_slices(planner)
    fill(planner, 40)
    (grant,) = planner.plan(0.0, False).grants
    for _ in range(9):
        grant.unstarted.popleft()
    planner.finish(grant, 9, SLICE_S)
    (grant,) = planner.plan(0.0, False).grants
    assert len(grant.unstarted) == 4


def test_the_wait_for_a_thread_does_not_shrink_the_slices() -> None:
    planner = make(max_concurrency=1)
    grow_slices(planner)
    fill(planner, 10)
    (grant,) = planner.plan(0.0, False).grants
    grant.unstarted.clear()
    grant.worked_s = SLICE_S / 10
    planner.finish(grant, 10, 10 * SLICE_S)
    fill(planner, 10)
    (grant,) = planner.plan(10 * SLICE_S, False).grants
    assert len(grant.unstarted) == 10


def test_nested_and_foreign_jobs_are_not_put_in_a_slice() -> None:
    planner = make(max_concurrency=1)
    grow_slices(planner)
    kinds = [("thread", False), ("thread", True), ("thread", False), ("inline", False)]
    for isolation, nested in kinds:
        fill(planner, 1, isolation=isolation, nested=nested)
    for _ in kinds:
        (grant,) = planner.plan(0.0, False).grants
        assert len(grant.unstarted) == 1
        grant.unstarted.clear()
        planner.finish(grant, 1, 0.0)


def test_jobs_behind_a_slow_one_return_to_their_place_in_the_queue() -> None:
    planner = make(max_concurrency=2)
    grow_slices(planner)
    jobs = fill(planner, 2)
    fill(planner, 1)
    first, second = planner.plan(0.0, False).grants
    first.owner = first.unstarted.popleft()
    second.unstarted.clear()
    planner.finish(second, 1, 0.0)
    assert not planner.reclaim_overdue(SLICE_S)  # not slow yet
    assert planner.has_slices
    assert planner.reclaim_overdue(2 * SLICE_S)
    assert len(first.unstarted) == 0
    (third,) = planner.plan(0.0, False).grants
    assert list(third.unstarted) == [jobs[1]]


def test_expired_jobs_leave_the_queue_without_a_slot() -> None:
    planner = make()
    late, fine = Job(deadline=1.0), Job(deadline=9.0)
    for job in (late, fine):
        planner.queue.push(job, 0, 0.0)
    plan = planner.plan(2.0, False)
    assert plan.expired == [late]
    assert [list(grant.unstarted) for grant in plan.grants] == [[fine]]


def test_over_the_limit_one_job_runs_if_nothing_else_does() -> None:
    planner = make(max_concurrency=4)
    fill(planner, 3)
    plan = planner.plan(0.0, over_limit=True)
    assert len(plan.grants) == 1
    assert plan.held_by == "admission"
    assert planner.plan(0.0, over_limit=True).grants == []
    assert len(planner.plan(0.0, over_limit=False).grants) == 2


def test_without_a_token_the_plan_says_when_to_try_again() -> None:
    planner = make(max_concurrency=4, rate=RateLimit(10, burst=1))
    fill(planner, 2)
    plan = planner.plan(0.0, False)
    assert len(plan.grants) == 1
    assert plan.held_by == "rate"
    assert plan.wait_s == pytest.approx(0.1)
    assert len(planner.plan(0.1, False).grants) == 1


def test_a_full_queue_counts_free_slots_as_room() -> None:
    planner = make(max_concurrency=2, queue_size=3)
    for _ in range(5):
        planner.check_capacity(0.0)
        fill(planner, 1)
    with pytest.raises(EngineOverloaded):
        planner.check_capacity(0.0)


def test_jobs_that_wait_in_a_slice_count_towards_the_queue() -> None:
    planner = make(max_concurrency=1, queue_size=5)
    grow_slices(planner)
    fill(planner, 5)
    (grant,) = planner.plan(1.0, over_limit=False).grants
    grant.owner = grant.unstarted.popleft()
    waiting = len(grant.unstarted) + len(planner.queue)
    assert len(grant.unstarted) > 0
    for _ in range(5 - waiting):
        planner.check_capacity(1.0)
        fill(planner, 1)
    with pytest.raises(EngineOverloaded):
        planner.check_capacity(1.0)


class PlannerMachine(RuleBasedStateMachine):
    """Jobs arrive, run, are withdrawn, wait for children and end in any order. No job is lost or
    run twice.
    """

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.planner = make(max_concurrency=3, queue_size=10_000)
        self.waiting: set[Job] = set()
        self.running: dict[Job, SlotGrant[Job]] = {}
        self.ended: set[Job] = set()
        self.grants: list[SlotGrant[Job]] = []
        self.suspended: list[SlotGrant[Job]] = []

    @rule(
        count=st.integers(1, 20),
        isolation=st.sampled_from(["inline", "thread", "loop"]),
        level=st.integers(-1, 1),
        nested=st.booleans(),
    )
    def submit(self, count: int, isolation: str, level: int, nested: bool) -> None:
        for _ in range(count):
            job = Job(isolation, nested=nested)
            self.planner.queue.push(job, level, self.now)
            self.waiting.add(job)

    @rule(over=st.booleans())
    def plan(self, over: bool) -> None:
        grants = self.planner.plan(self.now, over).grants
        self.grants += grants
        for grant in grants:
            assert len(grant.unstarted) == 1 or not any(job.nested for job in grant.unstarted)
            assert {job.isolation for job in grant.unstarted} == {grant.isolation}
            assert not any(job.waiting for job in grant.unstarted)

    @precondition(lambda self: any(grant.unstarted for grant in self.grants))
    @rule(data=st.data())
    def run_next(self, data: st.DataObject) -> None:
        grant = data.draw(st.sampled_from([grant for grant in self.grants if grant.unstarted]))
        self._end_current(grant)
        grant.owner = job = grant.unstarted.popleft()
        grant.since = self.now
        assert job in self.waiting, "ran twice, or after it was withdrawn"
        self.waiting.remove(job)
        self.running[job] = grant

    @precondition(lambda self: self.grants)
    @rule(data=st.data(), took=st.sampled_from([0.0, SLICE_S, 1.0]))
    def finish(self, data: st.DataObject, took: float) -> None:
        grant = data.draw(st.sampled_from(self.grants))
        self.now += took
        self._end_current(grant)
        self.grants.remove(grant)
        self.planner.finish(grant, 1, self.now)

    @precondition(lambda self: self.waiting)
    @rule(data=st.data())
    def withdraw(self, data: st.DataObject) -> None:
        queued = sorted(
            (job for job in self.waiting if job.waiting), key=lambda job: job.rank or ()
        )
        if queued:
            job = data.draw(st.sampled_from(queued))
            assert self.planner.queue.withdraw(job)
            self.waiting.remove(job)
            self.ended.add(job)

    @precondition(lambda self: any(grant.owner for grant in self.grants))
    @rule(data=st.data())
    def suspend(self, data: st.DataObject) -> None:
        grant = data.draw(st.sampled_from([grant for grant in self.grants if grant.owner]))
        self.planner.grants.suspend(grant)
        self.planner.reclaim(grant)
        self.grants.remove(grant)
        self.suspended.append(grant)

    @precondition(lambda self: self.suspended)
    @rule(resume=st.booleans())
    def child_ended(self, resume: bool) -> None:
        grant = self.suspended.pop()
        if resume:
            self.planner.grants.resume(grant)
            self.grants.append(grant)
        else:
            self._end_current(grant)
            self.planner.finish(grant, 1, self.now)

    @rule()
    def reclaim(self) -> None:
        self.planner.reclaim_overdue(self.now)

    def _end_current(self, grant: SlotGrant[Job]) -> None:
        if grant.owner is not None:
            del self.running[grant.owner]
            self.ended.add(grant.owner)
            grant.owner = None

    @invariant()
    def the_grant_list_is_what_is_held(self) -> None:
        assert {id(grant) for grant in self.planner.grants} == {id(grant) for grant in self.grants}

    @invariant()
    def no_job_is_lost(self) -> None:
        in_slices = [job for grant in self.grants for job in grant.unstarted]
        assert len(self.planner.queue) + len(in_slices) == len(self.waiting)
        assert all(not job.waiting for job in in_slices)


PlannerMachine.TestCase.settings = settings(
    max_examples=runs(60, quick=10), stateful_step_count=40, deadline=None
)
TestPlannerMachine = PlannerMachine.TestCase


def test_quick_jobs_share_a_slice_although_slots_are_free_and_wait_behind_no_other_job() -> None:
    planner = make(max_concurrency=10)
    for is_quick in (True, True, True, False, True):
        planner.push(Job(is_quick=is_quick), 0, 0.0)
    assert [len(grant.unstarted) for grant in planner.plan(0.0, over_limit=False).grants] == [
        3,
        1,
        1,
    ]


def test_a_flow_counts_as_quick_after_many_quick_runs_and_no_longer_after_a_slow_one() -> None:
    pace = Pace()
    pace.note(0.0)
    assert not pace.is_quick
    for _ in range(100):
        pace.note(0.00001)
    assert pace.is_quick
    pace.note(0.01)
    assert not pace.is_quick


# --- grants ---


def issue(table: GrantTable[str]) -> SlotGrant[str]:
    return table.issue("thread", deque(["job"]), 0.0)


@settings(max_examples=runs(100, quick=20))
@given(st.integers(1, 4), st.data())
def test_every_grant_is_released_exactly_once(limit: int, data: st.DataObject) -> None:
    table: GrantTable[str] = GrantTable(limit)
    held: list[Any] = []
    suspended: list[Any] = []
    released: list[Any] = []
    for _ in range(data.draw(st.integers(0, 60))):
        match data.draw(st.sampled_from(["issue", "release", "suspend", "resume", "again"])):
            case "issue" if table.free:
                held.append(issue(table))
            case "release" if held:
                released.append(held.pop())
                table.release(released[-1])
            case "suspend" if held:
                suspended.append(held.pop())
                table.suspend(suspended[-1])
            case "resume" if suspended:
                held.append(suspended.pop())
                table.resume(held[-1])
            case "again" if released or suspended:
                with pytest.raises(GrantNotHeld):
                    table.release((released + suspended)[-1])
        assert set(map(id, table)) == set(map(id, held))
        assert table.free == max(limit - len(held), 0)


def test_only_a_suspended_grant_resumes() -> None:
    table: GrantTable[str] = GrantTable(1)
    grant = issue(table)
    with pytest.raises(GrantNotHeld):
        table.resume(grant)
    table.suspend(grant)
    with pytest.raises(GrantNotHeld):
        table.suspend(grant)
    other = issue(table)
    table.resume(grant)  # past the limit, which the child's release makes good
    assert (len(table), table.free) == (2, 0)
    table.release(other)
    assert (list(table), table.free) == ([grant], 0)
