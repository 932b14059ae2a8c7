"""What both kinds of worker do with Celery's `Request`, which stands for one received message.

That class stores the states, calls the hooks and errbacks, sends the signals and logs the errors.
"""

import logging
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import states
from celery.app.task import Context
from celery.exceptions import Ignore, Retry, Terminated
from celery.worker.state import revoked
from kombu.serialization import prepare_accept_content
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from holon_actors.errors import ConfigError
from holon_actors.integrations.celery.messages import FORMAT, Outcome, TaskMessage
from holon_actors.integrations.celery.publishing import has_successor
from holon_actors.util.user_errors import error_text

_log = logging.getLogger("holon_actors.celery")


def decode(app: Any, channel: Any, message: TaskMessage, **options: Any) -> Any:
    """Return the request of a message. Raises whatever its serializer does."""
    if message.format > FORMAT:
        raise ConfigError("it is from a newer version of Holon")
    task = app.tasks[message.task]
    delivery = channel.message_to_python(json.loads(message.envelope))
    delivery.accept = prepare_accept_content(app.conf.accept_content)
    request_class = symbol_by_name(task.Request)
    return request_class(delivery, app=app, task=task, **options)


def report_invalid(app: Any, message: TaskMessage, error: Exception) -> str:
    """Fail a task whose message cannot be decoded. Returns the reason for its job."""
    reason = text_of(error)
    _log.error("the message of %s[%s] is rejected: %s", message.task, message.id, reason)
    app.backend.mark_as_failure(message.id, error)
    return reason


def outcome_before_crash(
    request: Any, message: TaskMessage, final_states: Collection[str] = (states.SUCCESS,)
) -> Outcome | None:
    """Return the outcome of a task that had ended when its process died, or None."""
    if has_successor(request.app, message):
        return Outcome(states.RETRY)
    backend = request.app.backend
    meta = backend.get_task_meta(message.id, cache=False)
    state = meta["status"]
    if state not in final_states:
        return None
    context = _context_of(request)
    if context.chord:  # The chord may not have counted the task.
        backend.on_chord_part_return(context, state, meta["result"])
    return Outcome(state, error="" if state == states.SUCCESS else text_of(meta["result"]))


def state_after(error: BaseException | None) -> str | None:
    """Return the result for the job of a task that has raised this error, or None if it fails."""
    if error is None:
        return str(states.SUCCESS)
    if isinstance(error, Retry):
        return str(states.RETRY)
    return str(states.IGNORED) if isinstance(error, Ignore) else None


def revoke(request: Any, *, is_terminated: bool) -> Outcome:
    """Have Celery store the state REVOKED, count the task for its chord, and send the signal."""
    if is_terminated:
        request.on_failure(info_of(Terminated("SIGTERM")))
    elif not request.revoked():
        revoked.add(request.id)
        request.revoked()
        revoked.discard(request.id)
    return Outcome(states.REVOKED)


def restore_failure(request: Any, info: Any) -> None:
    """Store a task's error again, if a cancellation has replaced it with the state RETRY."""
    backend = request.task.backend
    if not request.task.acks_late and backend.get_state(request.id) == states.RETRY:
        context = _context_of(request)
        backend.store_result(request.id, error_in(info), states.FAILURE, info.traceback, context)


def redelivered(message: TaskMessage) -> TaskMessage:
    """Return a message as a broker delivers it for the second time."""
    envelope = json.loads(message.envelope)
    envelope["properties"]["delivery_info"]["redelivered"] = True
    return replace(message, eta=None, envelope=json.dumps(envelope))


def call_failure_hooks(request: Any, error: Exception) -> None:
    """Call the hooks of the task's class, which Celery leaves out after a crash."""
    task = request.task
    info = info_of(error)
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


def error_in(returned: Any) -> Any:
    """Return the error in what Celery has made of a task's run, or None."""
    if not isinstance(returned, ExceptionInfo):
        return None
    error = returned.exception
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def info_of(error: Exception) -> Any:
    """Return an error in the form that Celery's hooks take."""
    try:
        raise error
    except type(error):
        return ExceptionInfo()


def text_of(error: BaseException) -> str:
    """Return the class and the message of an error."""
    return f"{type(error).__name__}: {error_text(error)}"
