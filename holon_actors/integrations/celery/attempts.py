"""Holon's worker runs an attempt of a task, or reports its interruption, through a `Request`.

An attempt runs in a task's process. An interruption is handled in the worker's main process.
"""

import logging
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from celery import signals, states
from celery.exceptions import Reject, TimeLimitExceeded, WorkerLostError
from celery.worker.state import revoked

from holon_actors import flows
from holon_actors.integrations.celery import publishing, requests, time_limits
from holon_actors.integrations.celery.lifecycle import WorkerView
from holon_actors.integrations.celery.messages import (
    Attempt,
    Interruption,
    Outcome,
    TaskMessage,
)
from holon_actors.integrations.celery.task_flows import job_failure
from holon_actors.integrations.celery.task_store import REVOKED, TERMINATED, TaskStore
from holon_actors.util.user_errors import add_note

# A task with `acks_late` fails at this many crashes in a row, as it is likely to be their cause.
_CRASHES_MAX = 5
_START_BACKOFF = timedelta(seconds=5)

_log = logging.getLogger("holon_actors.celery")


def run_attempt(worker: WorkerView, attempt: Attempt) -> Outcome:
    """Run a task once. Raises `TaskFailed`."""
    for variable, value in worker.variables.items():
        variable.set(value)
    message = attempt.message
    request = _request_of(worker, attempt)
    revocation = TaskStore.of(worker.app).values.get(REVOKED + message.id).data
    if revocation is not None:
        return requests.revoke(request, is_terminated=revocation == TERMINATED)
    if request.revoked():  # The task has expired, which Celery has now reported.
        revoked.discard(request.id)
        return Outcome(states.REVOKED)
    is_further_job = flows.current_call().job_id != message.id
    if is_further_job and attempt.number == 1:
        worker.app.backend.reset_if_finished(message.id)

    signals.task_received.send(sender=worker, request=request)
    with publishing.holding_messages_of(message.id) as published:
        returned = _execute(worker, request)
        error = requests.error_in(returned)
        if error is not None and not isinstance(error, MemoryError):
            request.on_failure(returned, return_ok=True)
    if isinstance(error, Reject) and error.requeue and request.task.acks_late:
        published.append(requests.redelivered(message))

    next_message = _continue_with(worker, attempt, published)
    if next_message is not None:
        return Outcome(states.RETRY, next_message)
    state = requests.state_after(error)
    if state is not None:
        return Outcome(state)
    failure = job_failure(requests.text_of(error))
    add_note(failure, returned.traceback)
    raise failure


def handle_interruption(worker: WorkerView, interruption: Interruption) -> Outcome:
    """Report an attempt that has not returned, and decide whether the task runs again."""
    attempt = interruption.attempt
    message = attempt.message
    request = _request_of(worker, attempt)
    if interruption.is_cancelled:
        meta = worker.app.backend.get_task_meta(message.id, cache=False)
        # A cancellation lets a running attempt finish.
        if meta["status"] in states.READY_STATES:
            return Outcome(meta["status"])
        return requests.revoke(request, is_terminated=False)
    if not interruption.has_started:
        _log.error("task %s waits for a process: %s", request.humaninfo(), interruption.reason)
        postponed = replace(message, eta=flows.now() + _START_BACKOFF)
        return Outcome(states.RETRY, _continue_with(worker, attempt, [postponed]))

    outcome = requests.outcome_before_crash(request, message)
    if outcome is not None:
        return outcome
    has_timed_out = _has_timed_out(request, interruption)
    if request.task.acks_late and not has_timed_out and attempt.interruptions + 1 < _CRASHES_MAX:
        _log.warning("task %s runs again: %s", request.humaninfo(), interruption.reason)
        return Outcome(states.RETRY, requests.redelivered(message))
    return _fail(worker, request, interruption, has_timed_out=has_timed_out)


def _fail(
    worker: WorkerView, request: Any, interruption: Interruption, *, has_timed_out: bool
) -> Outcome:
    """Fail an interrupted task, unless an option such as `reject_on_worker_lost` repeats it."""
    attempt = interruption.attempt
    message = attempt.message
    with publishing.holding_messages_of(message.id) as published:

        def on_reject(_logger: Any, _errors: Any, requeue: bool) -> None:
            if requeue:
                published.append(requests.redelivered(message))

        request.on_reject = on_reject
        if has_timed_out:
            error = TimeLimitExceeded(_hard_limit_s(request))
            request.on_timeout(False, _hard_limit_s(request))
        else:
            error = WorkerLostError(f"Worker exited prematurely: {interruption.reason}.")
            request.on_failure(requests.info_of(error))
            if not published:
                requests.call_failure_hooks(request, error)
    if published:
        return Outcome(states.RETRY, _continue_with(worker, attempt, published))
    return Outcome(states.FAILURE, error=requests.text_of(error))


def _request_of(worker: WorkerView, attempt: Attempt) -> Any:
    """Return Celery's `Request`. Fails the task if its message cannot or may not be decoded."""
    message = attempt.message
    try:
        return requests.decode(worker.app, worker.channel, message, hostname=worker.hostname)
    except Exception as error:  # noqa: BLE001  # A serializer may raise anything.
        raise job_failure(requests.report_invalid(worker.app, message, error)) from None


def _execute(worker: WorkerView, request: Any) -> Any:
    """Run the task within its time limits. Returns its result, or an `ExceptionInfo`."""
    hard_s = _hard_limit_s(request)
    _, soft_s = request.time_limits
    soft_s = soft_s or request.task.soft_time_limit or request.app.conf.task_soft_time_limit
    with ExitStack() as limits:
        if hard_s and worker.settings.has_processes:
            limits.enter_context(time_limits.hard_limit(hard_s))
        if soft_s and worker.settings.has_processes:
            on_timeout = partial(request.on_timeout, True, soft_s)
            limits.enter_context(time_limits.soft_limit(soft_s, on_timeout))
        return request.execute()


def _hard_limit_s(request: Any) -> Any:
    of_call, _ = request.time_limits
    return of_call or request.task.time_limit or request.app.conf.task_time_limit


def _has_timed_out(request: Any, interruption: Interruption) -> bool:
    limit_s = _hard_limit_s(request)
    if not limit_s or interruption.exit_code != time_limits.HARD_LIMIT_EXIT_CODE:
        return False
    return bool((flows.now() - interruption.due_at).total_seconds() >= limit_s)


def _continue_with(
    worker: WorkerView, attempt: Attempt, published: list[TaskMessage]
) -> TaskMessage | None:
    """Return the message that this job runs next, if any, and submit the others."""
    next_message = None
    for message in published:
        is_for_this_flow = message.flow_name == attempt.message.flow_name
        if is_for_this_flow and next_message is None and not attempt.is_last_of_job:
            next_message = message
        else:
            publishing.submit(worker.app, message)
    return next_message
