"""The random tests of durable jobs find bugs in the rules that their guarantees rest on."""

import pytest

from holon_actors.durable.host.job_run import JobRun
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.replay.matching import Replay
from holon_actors.persistence.rows import JobRows, keys
from tests.durable.simulation.changes import random_change
from tests.durable.simulation.jobs import random_jobs
from tests.planted.kit import assert_found, mutant

scenario = random_jobs

OPTIONS = {"check_determinism": False}


@pytest.mark.full
def test_an_owner_that_writes_after_a_takeover_is_found(monkeypatch):
    flush = Journal.flush

    async def scenario(sim):
        def flush_with_the_current_stamp(journal):
            row = sim.store().table.rows.get(keys.head(journal.head.id))
            if row is not None and journal._in_flight is None:
                journal.rows.row_version = row.stamp
            flush(journal)

        monkeypatch.setattr(Journal, "flush", flush_with_the_current_stamp)
        await random_jobs(sim, leaf="plain")

    assert_found(scenario, AssertionError, "does not own|rows are left", **OPTIONS)


def test_a_step_that_does_not_wait_for_the_commit_of_its_start_is_found(monkeypatch):
    def at_once(journal):
        future = journal._connection.loop.create_future()
        future.set_result(True)
        return future if journal.replay.records else durable(journal)

    durable = Journal.durable
    monkeypatch.setattr(Journal, "durable", at_once)
    assert_found(random_jobs, AssertionError, "is not recorded|is not durable", **OPTIONS)


def test_a_replay_that_starts_new_steps_before_it_has_caught_up_is_found(monkeypatch):
    monkeypatch.setattr(Replay, "is_complete", property(lambda replay: True))
    assert_found(random_change, AssertionError, "a step ran before the pause", **OPTIONS)


@pytest.mark.full
def test_a_second_start_of_a_step_that_is_not_idempotent_is_found(monkeypatch):
    note = JobRows.note_interruptions

    def forget_the_start(rows, records):
        note(rows, records)
        for record in records:
            record.may_have_run = False

    monkeypatch.setattr(JobRows, "note_interruptions", forget_the_start)
    assert_found(mutant(random_jobs, leaf="once"), AssertionError, "starts twice", **OPTIONS)


def test_an_internal_error_that_only_reaches_the_log_is_found(monkeypatch):
    def fail_once_per_run(run, program):
        if not has_failed:
            has_failed.append(True)
            raise RuntimeError("a planted bug")
        run_code(run, program)

    async def scenario(sim):
        has_failed.clear()
        await random_jobs(sim, leaf="plain")

    run_code, has_failed = JobRun._run_code, []
    monkeypatch.setattr(JobRun, "_run_code", fail_once_per_run)
    assert_found(scenario, AssertionError, "an error was logged.*internal error", **OPTIONS)
