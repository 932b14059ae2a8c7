"""The random tests of keys find a bug in each of their rules."""

import pytest

from holon_actors.durable import DurableEngine
from holon_actors.durable.claiming import plan
from holon_actors.durable.claiming.start_order import StartOrder
from holon_actors.persistence.rows import QueueState, Resumption, job_rows, life_cycle
from holon_actors.persistence.rows.key_queues import KeyLimits, KeyQueue
from holon_actors.persistence.submits import keyed_jobs
from tests.durable.simulation.queues import random_queues, turns_of_queues
from tests.planted.kit import assert_found, mutant

scenario = random_queues


def finds(message, **fixed):
    """`fixed` are the choices that lead to the bug soon."""
    plain = {"has_faults": False, "deploys": [True], "places": None, "rate": None, "limit": {}}
    program = mutant(random_queues, **plain | fixed)
    assert_found(program, AssertionError, message, check_determinism=False)


def with_limits(monkeypatch, change):
    sections = KeyQueue._sections
    monkeypatch.setattr(
        KeyQueue, "_sections", lambda queue, limits: sections(queue, change(limits))
    )


def test_a_place_too_many_is_found(monkeypatch):
    with_limits(monkeypatch, lambda limits: KeyLimits(None, limits.rate))
    finds("exceed the places", places=2)


def test_a_rate_that_is_ignored_is_found(monkeypatch):
    with_limits(monkeypatch, lambda limits: KeyLimits(limits.places, None))
    finds("exceeds its rate", rate="1/2s")


def test_a_backlog_in_the_wrong_order_is_found(monkeypatch):
    def newest_first(*arguments):
        own, continuing, sharing, new, *places = ranges(*arguments)
        return [own, continuing, sharing, new._replace(reverse=True), *places]

    ranges = KeyQueue.ranges
    monkeypatch.setattr(KeyQueue, "ranges", staticmethod(newest_first))
    finds("overtakes", places=1)


def test_a_free_place_that_is_not_announced_is_found(monkeypatch):
    def without_notice(job, key, before, rows, version):
        if job.head.stopped_at is None:
            update(job, key, before, rows, version)

    update = job_rows.JobRows._update_key_queue
    monkeypatch.setattr(job_rows.JobRows, "_update_key_queue", without_notice)
    finds("jobs do not end|rows are left", places=1)


def test_a_second_queued_job_with_if_queued_is_found(monkeypatch):
    monkeypatch.setattr(life_cycle, "takes_submits", lambda head, now: False)
    finds("are queued together", how="burst", places=1)
    finds("two jobs are unique", how="burst", places=1, has_faults=True)


def test_a_replacement_that_is_dropped_is_found(monkeypatch):
    monkeypatch.setattr(keyed_jobs, "_replace", lambda *arguments: None)
    finds("ignores the input", how="burst", places=1)


def test_equal_due_times_in_the_order_of_ids_are_found(monkeypatch):
    async def without_ranks(self, submits):
        return await next_times(self, [None] * len(submits))

    next_times = keyed_jobs.KeyedSubmits.next_times
    monkeypatch.setattr(keyed_jobs.KeyedSubmits, "next_times", without_ranks)
    finds("overtakes", how="same time", places=1)


def test_the_wrong_order_behind_a_limit_is_found(monkeypatch):
    def by_id(self, head, limit):
        head.held_rank = ord(head.id[0])

    monkeypatch.setattr(StartOrder, "rank", by_id)
    finds("overtakes", how="one", limit={"max_concurrency": 1}, engines=1)


@pytest.mark.full
def test_a_queue_that_keeps_the_rate_of_the_last_deploy_is_found(monkeypatch):
    monkeypatch.setattr(QueueState, "paced_by", lambda state, rate: state.paced_until)
    finds("jobs do not end", deploys=[False, True], first_rate="2/h", rate="2/s", engines=1)


@pytest.mark.full
def test_a_backlog_that_ignores_a_suspension_is_found(monkeypatch):
    monkeypatch.setattr(DurableEngine, "suspend", DurableEngine.unsuspend)
    finds(
        "while its flow is suspended",
        suspends=True,
        engines=1,
        how="same time",
        limit={"global_rate": "1/s"},
    )


def test_a_resume_that_repeats_an_expired_child_is_found(monkeypatch):
    monkeypatch.setattr(Resumption, "check_replacement", lambda *arguments: None)
    finds("charges twice", plans=["child charge fail"], retention=10)


@pytest.mark.full
def test_a_queue_that_starves_behind_the_steps_of_another_is_found(monkeypatch):
    monkeypatch.setattr(plan, "slots_due", lambda *arguments: 0)
    assert_found(turns_of_queues, AssertionError, "while a job waits", check_determinism=False)
