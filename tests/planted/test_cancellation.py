"""Each check of the random compensations finds a bug in the rule that it stands for."""

import logging

import pytest

from holon_actors.durable.host.children import Children
from holon_actors.durable.host.job_run import JobRun
from holon_actors.durable.host.operations import Operations
from holon_actors.durable.host.step_journal import StepJournal
from holon_actors.durable.replay import tasks
from holon_actors.durable.replay.calls import JobCall
from holon_actors.durable.replay.failures import Failures
from holon_actors.durable.replay.program import Program
from holon_actors.persistence.rows import job_rows
from tests.durable.simulation.stopping import random_stops
from tests.planted.kit import assert_found, mutant

scenario = random_stops


def finds(message, *only, plans=("cancel",)):
    program = mutant(random_stops, only=only, plans=plans)
    assert_found(program, AssertionError, message, check_determinism=False)


@pytest.mark.full
def test_an_undo_that_does_not_wait_for_cancelled_work_is_found(monkeypatch):
    monkeypatch.setattr(JobCall, "is_blocked", False)
    finds("overtakes|after its compensation has started", "try_except", "step")


def test_cleanup_that_is_not_recognized_is_found(monkeypatch):
    monkeypatch.setattr(tasks, "running_depth", lambda frame, until: 0)
    finds("cleanup is (interrupted|left out)", "try_finally", "step")


def test_failed_cleanup_that_a_gather_hides_is_found(monkeypatch):
    monkeypatch.setattr(Failures, "still_hidden", lambda failures, is_stopped: [])
    finds("a failure is hidden", "try_except", "gather_all", "sleep")


def test_a_step_that_repeats_because_of_a_cancellation_is_found(monkeypatch):
    def lose_the_first_result(journal, result):
        if not (journal._job.head.stopping and journal._call.record.attempts == 1):
            write_result(journal, result)

    write_result = StepJournal.write_result
    monkeypatch.setattr(StepJournal, "write_result", lose_the_first_result)
    finds("repeats without a reason", "sequence", "shielded_step")


def test_a_job_that_finishes_before_its_child_is_found(monkeypatch):
    monkeypatch.setattr(Operations, "has_finished", property(lambda each: not each.is_busy))
    finds("has finished before its descendants", "child", "sleep")


@pytest.mark.full
def test_a_paused_descendant_that_is_not_reported_is_found(monkeypatch):
    def without_paused_children(head):
        return {key: row for key, row in index_rows(head).items() if not key.startswith(b"u")}

    index_rows = job_rows._index_rows
    monkeypatch.setattr(job_rows, "_index_rows", without_paused_children)
    finds("jobs do not end", "child", "pausing", plans=("",))


def test_a_shutdown_that_cancels_children_is_found(monkeypatch):
    def cancel_children(run):
        for call in tuple(run.operations.waits.calls):
            run.operations.children.cancel(call.record)
        release(run)

    release = JobRun.release
    monkeypatch.setattr(JobRun, "release", cancel_children)
    finds("is cancelled without a cause", "child", "step", plans=("",))


def test_a_resume_that_repeats_only_one_failure_is_found(monkeypatch):
    monkeypatch.setattr(Failures, "causes_of", Failures._named_by)
    finds("resume gives", "gather_all", "broken", plans=("",))


@pytest.mark.full
def test_a_replay_that_defers_no_cancellation_is_found(monkeypatch):
    def forget_the_rule(program, record):
        record.protects_cleanup = (
            program.replay.is_complete and record.order == program.replay._last
        )
        stop(program, record)

    stop = Program.stop
    monkeypatch.setattr(Program, "stop", forget_the_rule)
    finds("has paused", "shield", "sequence", "step")


def test_an_error_that_only_reaches_the_log_is_found(monkeypatch):
    def log_and_take(children, nonce, outcome):
        logging.getLogger("holon_actors.durable").error("a planted bug")
        note_stopped(children, nonce, outcome)

    note_stopped = Children.note_stopped
    monkeypatch.setattr(Children, "note_stopped", log_and_take)
    finds("an error was logged", "child", "sleep")
