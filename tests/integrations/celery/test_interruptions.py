"""What Holon's worker decides about an attempt that has not returned."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from celery import chord
from celery.app.task import Context

from holon_actors.durable.client import ExpiringValues
from holon_actors.integrations.celery.attempts import handle_interruption
from holon_actors.integrations.celery.messages import Attempt, Interruption
from tests.integrations.celery.kit import jobs_of

LATE = {"acks_late": True}
LIMITED = {"time_limit": 10}
TIMED_OUT = {"exit_code": 1}


def work():
    pass


def interrupt(app, task_id, crashes=0, **facts):
    attempt = Attempt(jobs_of(app).describe(task_id).input, 1, crashes)
    interruption = Interruption(attempt, datetime.now(UTC) - timedelta(minutes=1), **facts)
    with app.connection() as connection:
        worker = SimpleNamespace(app=app, channel=connection.channel(), hostname="celery@test")
        return handle_interruption(worker, interruption)


@pytest.mark.parametrize(
    ("options", "stored", "facts", "state", "error"),
    [
        ({}, None, {}, "FAILURE", "WorkerLostError"),
        ({}, "STARTED", {}, "FAILURE", "WorkerLostError"),
        ({}, "SUCCESS", {}, "SUCCESS", ""),
        ({}, None, {"has_started": False}, "RETRY", ""),
        ({}, None, {"is_cancelled": True}, "REVOKED", ""),
        ({}, "SUCCESS", {"is_cancelled": True}, "SUCCESS", ""),
        (LATE, None, {}, "RETRY", ""),
        (LATE, "SUCCESS", {}, "SUCCESS", ""),
        (LATE, None, {"crashes": 3}, "RETRY", ""),
        (LATE, None, {"crashes": 4}, "FAILURE", "WorkerLostError"),
        (LATE | {"reject_on_worker_lost": True}, None, {"crashes": 4}, "RETRY", ""),
        (LIMITED, None, TIMED_OUT, "FAILURE", "TimeLimitExceeded"),
        (LIMITED | LATE, None, TIMED_OUT, "FAILURE", "TimeLimitExceeded"),
        (LIMITED, None, {"exit_code": -9}, "FAILURE", "WorkerLostError"),
        ({"time_limit": 3_600}, None, TIMED_OUT, "FAILURE", "WorkerLostError"),
    ],
)
def test_the_options_and_the_stored_state_decide(app_with, options, stored, facts, state, error):
    app = app_with()
    result = app.task(work, shared=False, **options).delay()
    if stored is not None:
        app.backend.store_result(result.id, None, stored)
    outcome = interrupt(app, result.id, **facts)
    assert (outcome.state, outcome.error.partition(":")[0]) == (state, error)
    assert (outcome.next_message is not None) == (state == "RETRY")
    assert result.state == ("PENDING" if state == "RETRY" else state)


@pytest.mark.parametrize("is_id_taken", [False, True])
@pytest.mark.parametrize("crashes_in", ["get_with_member", "members", "delete"])
def test_a_crash_of_its_last_task_publishes_a_callback_once(
    app_with, monkeypatch, crashes_in, is_id_taken
):
    app = app_with()
    if is_id_taken:  # A task that replaces itself by a chord passes its id on to the callback.
        app.send_task("replaced", task_id="callback")
    callback = app.signature("charge", task_id="callback")
    part = app.task(work, shared=False).s().set(task_id="part")
    group_id = chord([part], callback, app=app).delay().parent.id

    def crash(*_):
        raise SystemExit

    with monkeypatch.context() as patches:
        patches.setattr(ExpiringValues, crashes_in, crash)
        with pytest.raises(SystemExit):
            app.backend.mark_as_done("part", 1, Context(id="part", group=group_id, chord=callback))
    assert interrupt(app, "part").state == "SUCCESS"
    assert jobs_of(app).count(flow="charge") == 1
