"""Keeps what tasks log, for the client of their job.

Whatever a task calls runs in a copy of its context, on threads too. So a context variable tells
whose lines they are. Tasks with `isolation="process"` log in their process, and are not heard here.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from holon_actors.distributed.reports import LogLine

__all__ = ["LogCapture", "TaskLog"]

_LINES = 50  # of a batch, the last ones
_TEXT = 2_000  # characters of a line

_current: ContextVar[TaskLog | None] = ContextVar("task_log", default=None)


class TaskLog:
    """The last lines of a batch. Made for a worker's `LogCapture`."""

    __slots__ = ("_capture", "_lines")

    def __init__(self, capture: LogCapture) -> None:
        self._capture = capture
        self._lines: deque[LogLine] | None = None  # most batches log nothing

    @contextmanager
    def active(self) -> Iterator[None]:
        """Take what is logged by whatever begins in this block."""
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    def add(self, capture: LogCapture, record: logging.LogRecord) -> None:
        """Keep a line, if this worker's handler has seen it: others may be in the process."""
        if capture is not self._capture:
            return
        if self._lines is None:
            self._lines = deque(maxlen=_LINES)
        text = capture.format(record)[:_TEXT]
        self._lines.append(LogLine(record.created, record.levelname, record.name, text))

    def take(self) -> list[LogLine] | None:
        """Remove and return the lines, or None if there are none."""
        lines, self._lines = self._lines, None
        return None if lines is None else list(lines)


class LogCapture(logging.Handler):
    """A handler of the root logger. Its lines have passed the levels that the worker's program has
    set.
    """

    def emit(self, record: logging.LogRecord) -> None:
        """Give a line to the batch that has logged it."""
        log = _current.get()
        if log is not None:
            log.add(self, record)
