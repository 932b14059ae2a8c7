"""Finds out which task has printed or logged something.

Whatever a task calls runs in a copy of its context, in Holon's threads too, so a context variable
has the task's `Output`. Worker processes import this module, so it must stay light.

A *tee* wraps `sys.stdout` or `sys.stderr`, and copies what is written to the task's `Output`.
"""

import logging
import sys
import threading
from collections import deque
from collections.abc import Iterable
from contextvars import ContextVar
from types import FrameType
from typing import Any, Protocol, Self

_STREAMS = ("stdout", "stderr")
_CALL_HANDLERS = logging.Logger.callHandlers.__code__
_HANDLER_FRAMES = 12  # the most stack frames between a logger and the stream of its handler

_replacing = threading.Lock()  # the streams belong to the process
# The latest tees that were removed are kept alive here. `print` holds no reference to `sys.stdout`,
# so freeing a tee while a thread prints to it crashes Python.
_removed: deque[_Tee] = deque(maxlen=32)


class Output(Protocol):
    """Receives what one task prints and logs, from any thread."""

    def write(self, stream: str, writer: int, text: str | None) -> None:
        """Take text that the thread `writer` has written to "stdout" or "stderr". None stands for
        a flush.
        """

    def log(self, record: logging.LogRecord) -> None:
        """Take a log record."""


current_output: ContextVar[Output | None] = ContextVar("current_output", default=None)


class PrintCapture:
    """While it is installed, `current_output` gets a copy of what is written to `sys.stdout` and
    `sys.stderr`. Several may be installed, and uninstalled in any order.
    """

    def __init__(self) -> None:
        self._tees: dict[str, _Tee] = {}

    def install(self) -> None:
        """Replace the streams, unless that has been done."""
        with _replacing:
            for name in _STREAMS:
                stream = getattr(sys, name)
                if stream is not None and name not in self._tees:
                    tee = stream if isinstance(stream, _Tee) else _Tee(name, stream)
                    tee._captures.add(self)
                    self._tees[name] = tee
                    setattr(sys, name, tee)

    def uninstall(self) -> None:
        """Restore the streams, unless another capture uses them, or the program has set others."""
        with _replacing:
            while self._tees:
                name, tee = self._tees.popitem()
                tee._captures.remove(self)
                if not tee._captures and getattr(sys, name) is tee:
                    setattr(sys, name, tee._stream)
                    _removed.append(tee)


class _Tee:
    """Wraps a text stream, and copies what is written to it to `current_output`."""

    def __init__(self, name: str, stream: Any) -> None:
        self._name = name
        self._stream = stream
        self._captures: set[PrintCapture] = set()

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_stream"), name)

    @property  # type: ignore[misc]  # for `isinstance(sys.stdout, io.TextIOWrapper)`
    def __class__(self) -> Any:
        return self._stream.__class__

    def __enter__(self) -> Self:
        self._stream.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._stream.__exit__(*error)

    def write(self, text: str) -> Any:
        output = current_output.get()
        if output is None:
            return self._stream.write(text)
        token = current_output.set(None)  # the stream may log the text, or wrap an earlier tee
        try:
            written = self._stream.write(text)
            if text and not _is_log_handler(sys._getframe()):
                output.write(self._name, threading.get_ident(), text)
        finally:
            current_output.reset(token)
        return written

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        self._stream.flush()
        output = current_output.get()
        if output is not None:
            output.write(self._name, threading.get_ident(), None)


def _is_log_handler(frame: FrameType | None) -> bool:
    """Return whether a log handler is writing. The task's output gets the record itself."""
    for _ in range(_HANDLER_FRAMES):
        if frame is None:
            break
        if frame.f_code is _CALL_HANDLERS:
            return True
        frame = frame.f_back
    return False
