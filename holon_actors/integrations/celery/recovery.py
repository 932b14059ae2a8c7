"""Decides whether Celery's own worker runs a claimed task, and reports one that it does not run.

That is a task which was revoked, or whose last worker has died after starting it.
"""

import logging
from typing import Any

from celery import states
from celery.exceptions import WorkerLostError

from holon_actors.integrations.celery import publishing, requests
from holon_actors.integrations.celery.delivery import Delivery
from holon_actors.integrations.celery.job_history import Position
from holon_actors.integrations.celery.messages import Outcome, TaskFailed, TaskMessage
from holon_actors.integrations.celery.task_store import STATE, TERMINATED, TaskStore

_RESULTS = (states.SUCCESS, states.FAILURE)

_log = logging.getLogger("holon_actors.celery")


def recover(delivery: Delivery, position: Position, revocation: str | None) -> None:
    """Finish or deliver a task that has a past: records, a crash, a revocation or a result."""
    if delivery.phase == "over":
        return
    try:
        request = delivery.new_request()
    except Exception as error:  # noqa: BLE001  # A serializer may raise anything.
        delivery.fail_as_invalid(error)
        return
    try:
        outcome = position.outcome or _outcome_of(delivery, request, position, revocation)
    except Exception as error:  # noqa: BLE001  # No errback may stop the worker.
        _log.exception("the end of the task %s cannot be reported", request.humaninfo())
        outcome = Outcome(states.FAILURE, error=requests.text_of(error))
    if outcome is not None:
        delivery.finish(TaskFailed(outcome.error) if outcome.error else outcome.state)
        return

    job = delivery.job
    if position.may_have_run:
        _log.warning("task %s runs again: its worker was stopped or killed", request.humaninfo())
        delivery.message = requests.redelivered(delivery.message)
    elif job.head.id != delivery.message.id:
        request.app.backend.reset_if_finished(delivery.message.id)
    if job.records:
        job.restart(delivery.message)
    delivery.deliver()


def _outcome_of(
    delivery: Delivery, request: Any, position: Position, revocation: str | None
) -> Outcome | None:
    """Return how the task ends without running, or None if it has to run."""
    head = delivery.job.head
    # A quick task may have ended before its start was stored.
    if position.may_have_run or head.has_crashed:
        has_own_state = position.may_have_run or _has_own_state(delivery, request)
        final_states = _RESULTS if has_own_state else ()
        outcome = requests.outcome_before_crash(request, delivery.message, final_states)
        if outcome is not None:
            return outcome
    if revocation is not None or head.stopping:
        return requests.revoke(request, is_terminated=revocation == TERMINATED)
    if position.may_have_run and not request.task.acks_late:
        return _fail_as_lost(request, delivery.message)
    return None


def _has_own_state(delivery: Delivery, request: Any) -> bool:
    """Return False if the task's stored state may be that of another run with the same id."""
    head = delivery.job.head
    is_published_again = head.id != delivery.message.id and not request.request_dict.get("retries")
    if is_published_again or head.starts_again:
        return False
    state = TaskStore.of(request.app).values.get(STATE + delivery.message.id)
    return state.written_at >= head.created_at


def _fail_as_lost(request: Any, message: TaskMessage) -> Outcome:
    """Fail a task, unless its option `retry_on_worker_lost` publishes it again."""
    error = WorkerLostError("Worker exited prematurely: the worker was stopped or killed.")
    with publishing.holding_messages_of(message.id) as retries:
        request.on_failure(requests.info_of(error))
    for retry in retries:
        publishing.submit(request.app, retry)
    if retries:
        return Outcome(states.RETRY)
    requests.call_failure_hooks(request, error)
    return Outcome(states.FAILURE, error=requests.text_of(error))
