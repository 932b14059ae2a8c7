"""The random tests of keys find a bug in each of their rules."""

from holon_actors.durable.claiming import plan
from holon_actors.durable.rows import job_rows, life_cycle
from holon_actors.durable.rows.key_queues import KeyLimits, KeyQueue
from tests.durable.simulation.queues import random_queues, turns_of_queues
from tests.planted.kit import assert_found

scenario = random_queues


def finds(message, program=random_queues):
    assert_found(program, AssertionError, message, check_determinism=False)


def with_limits(monkeypatch, change):
    sections = KeyQueue._sections
    monkeypatch.setattr(
        KeyQueue, "_sections", lambda queue, limits: sections(queue, change(limits))
    )


def test_a_place_too_many_is_found(monkeypatch):
    with_limits(monkeypatch, lambda limits: KeyLimits(None, limits.rate))
    finds("exceed the places|overtakes")


def test_a_rate_that_is_ignored_is_found(monkeypatch):
    with_limits(monkeypatch, lambda limits: KeyLimits(limits.places, None))
    finds("exceeds its rate")


def test_a_backlog_in_the_wrong_order_is_found(monkeypatch):
    def newest_first(*arguments):
        own, continuing, sharing, new, *places = ranges(*arguments)
        return [own, continuing, sharing, new._replace(reverse=True), *places]

    ranges = KeyQueue.ranges
    monkeypatch.setattr(KeyQueue, "ranges", staticmethod(newest_first))
    finds("overtakes")


def test_a_free_place_that_is_not_announced_is_found(monkeypatch):
    def without_notice(job, key, before, rows, version):
        if job.head.stopped_at is None:
            update(job, key, before, rows, version)

    update = job_rows.JobRows._update_key_queue
    monkeypatch.setattr(job_rows.JobRows, "_update_key_queue", without_notice)
    finds("jobs do not end|rows are left")


def test_a_second_queued_job_with_if_queued_is_found(monkeypatch):
    monkeypatch.setattr(life_cycle, "takes_submits", lambda head, now: False)
    finds("are queued together")


def test_a_queue_that_starves_behind_the_steps_of_another_is_found(monkeypatch):
    monkeypatch.setattr(plan, "slots_due", lambda *arguments: 0)
    finds("steps start while a job waits", turns_of_queues)
