"""Runs one attempt of a task, or reports its interruption, through Celery's own `Request`.

That class stores the states, calls the hooks and errbacks, sends the signals and logs the errors.
An attempt runs in a task's process. An interruption is handled in the worker's main process.
"""

from __future__ import annotations

import logging
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import signals, states
from celery.app.task import Context
from celery.exceptions import Ignore, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.worker.state import revoked
from kombu.serialization import prepare_accept_content
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from holon_actors import flows
from holon_actors.errors import ConfigError
from holon_actors.integrations.celery import time_limits, transport
from holon_actors.integrations.celery.lifecycle import Worker
from holon_actors.integrations.celery.messages import (
    FORMAT,
    Attempt,
    Interruption,
    Outcome,
    TaskMessage,
)
from holon_actors.integrations.celery.task_flows import job_failure
from holon_actors.integrations.celery.task_store import REVOKED, TERMINATED, TaskStore
from holon_actors.util.user_errors import add_note, error_text

# A task with `acks_late` fails at this many crashes in a row, as it is likely to be their cause.
_CRASHES_MAX = 5
_START_BACKOFF = timedelta(seconds=5)

_log = logging.getLogger("holon_actors.celery")


def run_attempt(worker: Worker, attempt: Attempt) -> Outcome:
    """Run a task once. Raises `TaskFailed`."""
    for variable, value in worker.variables.items():
        variable.set(value)
    message = attempt.message
    request = _request_of(worker, attempt)
    revocation = TaskStore.of(worker.app).values.get(REVOKED + message.id).data
    if revocation is not None:
        return _revoke(request, is_terminated=revocation == TERMINATED)
    if request.revoked():  # The task has expired, which Celery has now reported.
        revoked.discard(request.id)
        return Outcome(states.REVOKED)
    is_further_job = flows.current_call().job_id != message.id
    if is_further_job and attempt.number == 1:
        worker.app.backend.reset_if_finished(message.id)

    signals.task_received.send(sender=worker, request=request)
    with transport.holding_messages_of(message.id) as published:
        returned = _execute(worker, request)
        error = _error_in(returned)
        if error is not None and not isinstance(error, MemoryError):
            request.on_failure(returned, return_ok=True)
    if isinstance(error, Reject) and error.requeue and request.task.acks_late:
        published.append(_redelivered(message))

    next_message = _continue_with(worker, attempt, published)
    if next_message is not None or isinstance(error, Retry):
        return Outcome(states.RETRY, next_message)
    if error is None:
        return Outcome(states.SUCCESS)
    if isinstance(error, Ignore):
        return Outcome(states.IGNORED)
    failure = job_failure(_text_of(error))
    add_note(failure, returned.traceback)
    raise failure


def handle_interruption(worker: Worker, interruption: Interruption) -> Outcome:
    """Report an attempt that has not returned, and decide whether the task runs again."""
    attempt = interruption.attempt
    message = attempt.message
    request = _request_of(worker, attempt)
    meta = worker.app.backend.get_task_meta(message.id, cache=False)
    if interruption.is_cancelled:
        # A cancellation lets a running attempt finish.
        if meta["status"] in states.READY_STATES:
            return Outcome(meta["status"])
        return _revoke(request, is_terminated=False)
    if not interruption.has_started:
        _log.error("task %s waits for a process: %s", request.humaninfo(), interruption.reason)
        postponed = replace(message, eta=flows.now() + _START_BACKOFF)
        return Outcome(states.RETRY, _continue_with(worker, attempt, [postponed]))

    has_timed_out = _has_timed_out(request, interruption)
    if request.task.acks_late and not has_timed_out and attempt.interruptions + 1 < _CRASHES_MAX:
        _log.warning("task %s runs again: %s", request.humaninfo(), interruption.reason)
        return Outcome(states.RETRY, _redelivered(message))
    if meta["status"] == states.SUCCESS:
        # The task had returned, but its chord may not have counted it.
        context = _context_of(request)
        worker.app.backend.mark_as_done(message.id, meta["result"], context, store_result=False)
        return Outcome(states.SUCCESS)
    return _fail(worker, request, interruption, has_timed_out=has_timed_out)


def _fail(
    worker: Worker, request: Any, interruption: Interruption, *, has_timed_out: bool
) -> Outcome:
    """Fail an interrupted task, unless an option such as `reject_on_worker_lost` repeats it."""
    attempt = interruption.attempt
    message = attempt.message
    with transport.holding_messages_of(message.id) as published:

        def on_reject(_logger: Any, _errors: Any, requeue: bool) -> None:
            if requeue:
                published.append(_redelivered(message))

        request.on_reject = on_reject
        if has_timed_out:
            error = TimeLimitExceeded(_hard_limit_s(request))
            request.on_timeout(False, _hard_limit_s(request))
        else:
            error = WorkerLostError(f"Worker exited prematurely: {interruption.reason}.")
            request.on_failure(_info_of(error))
            if not published:
                _call_failure_hooks(request, error)
    if published:
        return Outcome(states.RETRY, _continue_with(worker, attempt, published))
    return Outcome(states.FAILURE, error=_text_of(error))


def _revoke(request: Any, *, is_terminated: bool) -> Outcome:
    """Have Celery store the state REVOKED, count the task for its chord, and send the signal."""
    if is_terminated:
        request.on_failure(_info_of(Terminated("SIGTERM")))
    else:
        revoked.add(request.id)
        request.revoked()
        revoked.discard(request.id)
    return Outcome(states.REVOKED)


def _request_of(worker: Worker, attempt: Attempt) -> Any:
    """Return Celery's `Request`. Fails the task if its message cannot or may not be decoded."""
    message = attempt.message
    try:
        return _decode(worker, message)
    except Exception as error:  # noqa: BLE001  # A serializer may raise anything.
        reason = _text_of(error)
        _log.error("the message of %s[%s] is rejected: %s", message.task, message.id, reason)
        worker.app.backend.mark_as_failure(message.id, error)
        raise job_failure(reason) from None


def _decode(worker: Worker, message: TaskMessage) -> Any:
    if message.format > FORMAT:
        raise ConfigError("it is from a newer version of Holon")
    app = worker.app
    task = app.tasks[message.task]
    delivery = worker.channel.message_to_python(json.loads(message.envelope))
    delivery.accept = prepare_accept_content(app.conf.accept_content)
    request_class = symbol_by_name(task.Request)
    return request_class(delivery, app=app, task=task, hostname=worker.hostname)


def _execute(worker: Worker, request: Any) -> Any:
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
    worker: Worker, attempt: Attempt, published: list[TaskMessage]
) -> TaskMessage | None:
    """Return the message that this job runs next, if any, and submit the others."""
    next_message = None
    for message in published:
        is_for_this_flow = message.flow_name == attempt.message.flow_name
        if is_for_this_flow and next_message is None and not attempt.is_last_of_job:
            next_message = message
        else:
            transport.submit(worker.app, message)
    return next_message


def _redelivered(message: TaskMessage) -> TaskMessage:
    envelope = json.loads(message.envelope)
    envelope["properties"]["delivery_info"]["redelivered"] = True
    return replace(message, eta=None, envelope=json.dumps(envelope))


def _call_failure_hooks(request: Any, error: Exception) -> None:
    """Call the hooks of the task's class, which Celery leaves out after a crash."""
    task = request.task
    info = _info_of(error)
    task.request_stack.push(_context_of(request))
    try:
        task.on_failure(error, request.id, request.args, request.kwargs, info)
        task.after_return(states.FAILURE, error, request.id, request.args, request.kwargs, info)
    finally:
        task.request_stack.pop()


def _context_of(request: Any) -> Any:
    """Return what a task sees as `self.request`."""
    _, _, canvas_options = request.message.payload
    return Context(request.request_dict | (canvas_options or {}))


def _error_in(returned: Any) -> Any:
    if not isinstance(returned, ExceptionInfo):
        return None
    error = returned.exception
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def _info_of(error: Exception) -> Any:
    try:
        raise error
    except type(error):
        return ExceptionInfo()


def _text_of(error: BaseException) -> str:
    return f"{type(error).__name__}: {error_text(error)}"
