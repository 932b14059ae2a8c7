"""Prepares errors for logs and terminals.

A traceback starts at the application's first frame, because Holon's own frames rarely help. Secrets
that pydantic has quoted are masked, and very long messages are shortened.
"""

import os
import traceback
from contextlib import suppress
from types import TracebackType
from typing import Any

from holon_actors.util.user_errors import add_note
from holon_actors.util.values.secret_errors import without_secrets

TRACEBACK_TITLE = "Traceback (most recent call last):"

_TEXT_MAX = 65_536  # The most characters of an error in a log.
_LOGGED = "_holon_logged"
_OWN = os.path.dirname(os.path.dirname(__file__)) + os.sep  # noqa: PTH120  # pathlib is slow to import
# The standard library's part in running a flow.
_RUNNERS = ("asyncio", "concurrent", "contextlib", "threading")


def application_frames(error: BaseException) -> TracebackType | None:
    """Return the traceback of an error from its first frame that is not Holon's.

    An error of Holon itself keeps all frames. An error from another process keeps none of Holon's,
    because one of its notes has the frames that matter.
    """
    trace = error.__traceback__
    while trace is not None and _is_own(trace):
        trace = trace.tb_next
    if trace is not None:
        return trace
    notes = getattr(error, "__notes__", None)
    is_noted = isinstance(notes, list) and any(TRACEBACK_TITLE in str(note) for note in notes)
    return None if is_noted else error.__traceback__


def _is_own(trace: TracebackType) -> bool:
    frame = trace.tb_frame
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return frame.f_code.co_filename.startswith(_OWN) or package in _RUNNERS


def exc_info_of(error: BaseException | None) -> Any:
    """Return the `exc_info` with which to log the failure of a flow."""
    if error is None:
        return None
    error = without_secrets(error)
    short = short_error(error)
    return type(short), short, application_frames(error)


def short_text(text: str) -> str:
    """Return a string for a log, without its middle if it is too long."""
    if len(text) <= _TEXT_MAX:
        return text
    half = _TEXT_MAX // 2
    return f"{text[:half]} [{len(text) - _TEXT_MAX:,} characters omitted] {text[-half:]}"


def short_error(error: BaseException) -> BaseException:
    """Return an error for a log. If its messages and notes are too long, with those of its causes
    and members, that is a substitute whose class has the same name.
    """
    with suppress(Exception):  # the error's class is the application's code
        if _text_size(error, set()) > _TEXT_MAX:
            kind = type(error)
            names = {"__module__": kind.__module__, "__qualname__": kind.__qualname__}
            short: Exception = type(kind.__name__, (Exception,), names)(short_text(str(error)))
            details = [str(note) for note in getattr(error, "__notes__", ())]
            details += ["From: " + "".join(traceback.format_exception(e)) for e in _linked(error)]
            if details:
                add_note(short, short_text("\n".join(details)))
            return short.with_traceback(error.__traceback__)
    return error


def _linked(error: BaseException) -> list[BaseException]:
    """Return the errors that Python prints with an error."""
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    before = error.__cause__ if error.__suppress_context__ else error.__context__
    return [*members] if before is None else [before, *members]


def _text_size(error: BaseException, visited_ids: set[int]) -> int:
    visited_ids.add(id(error))
    size = sum(len(str(part)) for part in (error, *getattr(error, "__notes__", ())))
    for linked in _linked(error):
        if id(linked) not in visited_ids:
            size += _text_size(linked, visited_ids)
    return size


def traceback_text(error: BaseException) -> str:
    """Return an error with its causes as Python prints it, from the application's first frame."""
    return "".join(traceback.format_exception(*exc_info_of(error)))


def mark_as_logged(error: BaseException, job_id: str) -> None:
    """Note that a framework has logged the error with which a job fails."""
    vars(error)[_LOGGED] = job_id


def is_logged(error: BaseException, job_id: str) -> bool:
    """Return whether `mark_as_logged` has marked an error, or its cause, for this job."""
    candidates = error, error.__cause__ or error
    return any(vars(candidate).get(_LOGGED) == job_id for candidate in candidates)
