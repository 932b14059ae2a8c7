"""The flow of a task: a durable function that runs its attempts, and sleeps between them.

It has two steps, both in `attempts.py`. One runs an attempt, and is never repeated by Holon itself.
The other runs if an attempt was *interrupted*: by a crash, a hard time limit or a cancellation. It
decides by the task's options whether there is a further attempt. The flow reads no option, so its
jobs survive any change of them.
"""

import asyncio
from datetime import datetime
from functools import lru_cache
from typing import Any

from holon_actors import flows
from holon_actors.flows import Flow, ResourceError, flow
from holon_actors.integrations.celery.messages import (
    Attempt,
    Interruption,
    Outcome,
    TaskFailed,
    TaskMessage,
)
from holon_actors.runtime import WorkerStartError
from holon_actors.runtime.scoped_calls import _REPORTED
from holon_actors.serving.errors import OutcomeUnknown
from holon_actors.util.tracebacks import mark_as_logged

AnyFlow = Flow[Any, Any]


def task_flow(name: str, run_attempt: AnyFlow, handle_interruption: AnyFlow) -> AnyFlow:
    """Return the flow of a task in one queue. Its result is the task's last state."""

    async def run_task(message: TaskMessage) -> str:
        attempt = Attempt(message, 1, 0)
        while True:
            due_at = flows.now()
            interruptions = 0
            try:
                if attempt.number > 1 and attempt.message.eta is not None:
                    await flows.sleep(attempt.message.eta)
                    due_at = flows.now()
                outcome: Outcome = await flows.step(run_attempt, attempt)
            except TaskFailed:
                raise
            except asyncio.CancelledError:
                cancellation = Interruption(attempt=attempt, due_at=due_at, is_cancelled=True)
                await flows.step(handle_interruption, cancellation)
                raise
            except Exception as error:
                interruptions = attempt.interruptions + 1
                outcome = await flows.step(handle_interruption, _crash_of(attempt, due_at, error))
                if outcome.error:
                    raise job_failure(outcome.error) from error
            if outcome.next_message is None:
                return outcome.state
            attempt = Attempt(outcome.next_message, attempt.number + 1, interruptions)

    return flow(run_task, name=name, durable=True)


@lru_cache(maxsize=4_096)
def flow_for_submits(name: str) -> AnyFlow:
    """Return a task's flow without its steps. With only a name, a submit would not know which
    fields of the message are hidden from operators.
    """
    return task_flow(name, flows.identity, flows.identity)


def _crash_of(attempt: Attempt, due_at: datetime, error: Exception) -> Interruption:
    cause = error.__cause__ or error
    exit_code = getattr(cause, "exit_code", None)
    if isinstance(cause, OutcomeUnknown):
        reason = "the worker was stopped or killed"
    elif exit_code is not None:
        reason = f"exit code {exit_code}"
    else:
        reason = f"{type(cause).__name__}: {cause}"
    has_died_in_setup = getattr(cause, "in_setup", False)
    has_no_process = has_died_in_setup or isinstance(error, ResourceError | WorkerStartError)
    return Interruption(
        attempt=attempt,
        due_at=due_at,
        reason=reason,
        exit_code=exit_code,
        has_started=not has_no_process,
    )


def job_failure(reason: str) -> TaskFailed:
    """Return the error of the running job. Holon neither logs it nor sends it to Sentry, because
    Celery has done that with the task's own error, unless the task lists it in `throws`.
    """
    failure = TaskFailed(reason)
    job_id = flows.current_call().job_id or ""
    mark_as_logged(failure, job_id)
    vars(failure)[_REPORTED] = job_id
    return failure
