"""Turns the outcome of a call into the `Answer` that all protocols send."""

from __future__ import annotations

import logging

from holon_actors.runtime.outcomes import CallOutcome, is_rejection, outcome_of_error
from holon_actors.runtime.scoped_calls import reported_to_sentry
from holon_actors.serving.call import Answer, Code
from holon_actors.util.tracebacks import short_text

__all__ = ["answer_to_error", "code_of_error", "log_failure"]

_CODES = {
    CallOutcome.INVALID_INPUT: Code.INVALID_INPUT,
    CallOutcome.REJECTED: Code.REJECTED,
    CallOutcome.FAILED: Code.FAILED,
    CallOutcome.TIMED_OUT: Code.TIMED_OUT,
    CallOutcome.CANCELLED: Code.CANCELLED,
}

_log = logging.getLogger("holon_actors")


def code_of_error(error: BaseException) -> Code:
    """Return the code of a call that has ended with `error`."""
    return _CODES[outcome_of_error(error)]


def answer_to_error(error: BaseException, flow: str) -> Answer:
    """Return the answer to a call whose flow has run and ended with `error`. Logs a rejection."""
    if is_rejection(error):
        text = short_text(str(error))
        _log.info("flow %r rejected a call: %s: %r", flow, type(error).__name__, text)
    return Answer(code_of_error(error), error=error)


def log_failure(flow: str, answer: Answer, trace_id: str, failure_id: str = "") -> None:
    """Log an answer if it is a failure, with the ids that its caller gets."""
    if answer.code is Code.FAILED and answer.error is not None:
        ids = f"{failure_id}, trace {trace_id}" if failure_id else f"trace {trace_id}"
        with reported_to_sentry(answer.error, flow) as exc_info:
            _log.error("flow %r failed (%s)", flow, ids, exc_info=exc_info)
