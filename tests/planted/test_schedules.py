"""The random test of stored schedules finds a bug in each of their rules."""

from dataclasses import replace

import pytest

from holon_actors.durable.schedules import schedule_client, scheduler
from holon_actors.persistence.rows import schedule_rows
from tests.durable.simulation.schedules import random_schedules
from tests.planted.kit import assert_found

scenario = random_schedules


def finds(message):
    assert_found(random_schedules, AssertionError, message, check_determinism=False)


def test_a_replacement_that_forgets_due_times_is_found(monkeypatch):
    replacing = schedule_client.replacing
    monkeypatch.setattr(
        schedule_client,
        "replacing",
        lambda new, old, now: replacing(new, old and replace(old, decided=now), now),
    )
    finds(r"\d+ times, \d+ jobs")


def test_a_time_that_stays_undecided_after_its_job_is_found(monkeypatch):
    after_plan = scheduler.after_plan
    monkeypatch.setattr(
        scheduler,
        "after_plan",
        lambda old, *rest: replace(after_plan(old, *rest), decided=old.decided),
    )
    finds("is created twice|does not advance")


@pytest.mark.full
def test_an_unfinished_job_that_is_ignored_is_found(monkeypatch):
    monkeypatch.setattr(scheduler, "holds_up_schedule", lambda head: False)
    finds("overlaps")


def test_a_row_that_outlives_its_schedule_is_found(monkeypatch):
    deletion = schedule_rows.deletion
    monkeypatch.setattr(
        schedule_rows, "deletion", lambda *arguments: deletion(*arguments)._replace(deletes=())
    )
    finds("rows are left")
