"""Keeps what tasks log and print, for the log of their job.

Records are taken by a logger that is made the parent of the root logger, so the program's own
logging works as without a worker: `logging.basicConfig` has its effect, and warnings reach stderr
if there is no handler.
"""

import logging
import os
import time
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from threading import Lock, RLock

from holon_actors.distributed.reports import LogLine
from holon_actors.interprocess.task_output import PrintCapture, current_output

_LINES_MAX = 500  # Only the last 500 lines wait to be taken.
_LINE_CHARS_MAX = 4_000  # the most characters of a line
_HOLON_LOGGER = "holon_actors"

# Several workers of one process share its loggers, and change them under this lock.
_installing = Lock()


class TaskLog:
    """The lines of a batch that have not been taken. Made for a worker's `LogCapture`.

    `changed` is called, in any thread, when there is something to take again.
    """

    __slots__ = ("_buffer", "_capture", "_changed")

    def __init__(self, capture: LogCapture, changed: Callable[[], None] | None = None) -> None:
        self._capture = capture
        self._changed = changed
        self._buffer: _Buffer | None = None  # most batches log nothing

    def active(self) -> AbstractContextManager[object]:
        """Return a context manager. The log gets the lines of whatever starts in its block."""
        return current_output.set(self)

    def take(self, *, live: bool = False) -> list[LogLine] | None:
        """Remove and return the lines, or None if there are none. If some were dropped, the first
        line reports how many.

        `live` means that tasks are still running. Printed text without a newline then stays, unless
        it was flushed: a `print` may be halfway through its arguments.
        """
        if self._buffer is None:
            return None
        with self._capture.buffers_lock:
            return self._buffer.take(live=live) or None

    def log(self, record: logging.LogRecord) -> None:
        """Keep a record. Holon's notes on its own work are not about the task."""
        package, _, _ = record.name.partition(".")
        if record.levelno >= logging.WARNING or package != _HOLON_LOGGER:
            text = _shortened(self._capture.format(record))
            line = LogLine(record.created, record.levelname, record.name, text)
            self._update(lambda buffer: buffer.add(line))

    def add_error(self, text: str) -> None:
        """Keep a line about a task that has failed."""
        line = LogLine(time.time(), "ERROR", _HOLON_LOGGER, _shortened(text))
        self._update(lambda buffer: buffer.add(line))

    def write(self, stream: str, writer: int, text: str | None) -> None:
        """Keep text that a thread has printed. None stands for a flush."""
        if text is not None:
            self._update(lambda buffer: buffer.write((stream, writer), text, time.time()))
        elif self._buffer is not None:
            self._update(lambda buffer: buffer.flush((stream, writer)))

    def _update(self, change: Callable[[_Buffer], None]) -> None:
        """Change the buffer under its lock, and call `changed` if it had nothing new before."""
        if os.getpid() != self._capture.pid:
            return  # the task has forked, and the lock may be held for ever
        with self._capture.buffers_lock:
            buffer = self._buffer or _Buffer()
            self._buffer = buffer
            had_news = buffer.has_news
            change(buffer)
            is_first = buffer.has_news and not had_news
        if is_first and self._changed is not None:
            self._changed()


@dataclass(slots=True)
class _OpenLine:
    """Printed text that has no newline yet."""

    written_at: float
    text: str = ""
    is_flushed: bool = False
    was_taken: bool = False  # The start of the line was sent already, after a flush.


class _Buffer:
    """Cuts printed text into lines, and keeps the last lines."""

    def __init__(self) -> None:
        self.has_news = False  # A line was added or flushed since the last `take`.
        self._lines: deque[LogLine] = deque(maxlen=_LINES_MAX)
        self._dropped = 0
        self._open: dict[tuple[str, int], _OpenLine] = {}  # by stream and thread

    def add(self, line: LogLine) -> None:
        if len(self._lines) == _LINES_MAX:
            self._dropped += 1
        self._lines.append(line)
        self.has_news = True

    def write(self, source: tuple[str, int], text: str, now: float) -> None:
        *ended, rest = text.split("\n")
        for part in ended:
            line = self._open.pop(source, None) or _OpenLine(now)
            line.text += part
            if line.text or not line.was_taken:
                self._add_printed(source, line)
        if rest:
            line = self._open.setdefault(source, _OpenLine(now))
            line.written_at = now
            line.text = _visible(line.text + rest)
            line.is_flushed = False

    def flush(self, source: tuple[str, int]) -> None:
        line = self._open.get(source)
        if line is not None and line.text:
            line.is_flushed = True
            self.has_news = True

    def take(self, *, live: bool) -> list[LogLine]:
        for source, line in list(self._open.items()):
            is_due = line.is_flushed or not live
            if line.text and is_due:
                self._add_printed(source, line)
                line.text = ""
                line.was_taken = True
        lines = list(self._lines)
        if self._dropped:
            text = f"lines dropped because tasks wrote them too quickly: {self._dropped:,}"
            lines.insert(0, LogLine(lines[0].at, "WARNING", _HOLON_LOGGER, text))
        self._lines.clear()
        self._dropped = 0
        self.has_news = False
        return lines

    def _add_printed(self, source: tuple[str, int], line: _OpenLine) -> None:
        stream, _ = source
        self.add(LogLine(line.written_at, "INFO", stream, _visible(line.text).rstrip("\r")))


def _visible(text: str) -> str:
    """Return a line as a terminal shows it: a progress bar overwrites itself."""
    last_return = text.rstrip("\r").rfind("\r")
    return _shortened(text[last_return + 1 :])


def _shortened(text: str) -> str:
    """Return text that can be sent. Of a long one the end is kept too: a traceback has its error
    there.
    """
    if len(text) > _LINE_CHARS_MAX:
        text = f"{text[: _LINE_CHARS_MAX // 2]} [...] {text[-_LINE_CHARS_MAX // 2 + 7 :]}"
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


class _AboveRoot(logging.Logger):
    """The parent of the root logger while a capture is installed."""


class LogCapture(logging.Handler):
    """Passes what tasks log and print to their `TaskLog`, between `install` and `uninstall`. The
    records have passed the levels that the worker's program has set.
    """

    def __init__(self) -> None:
        super().__init__()
        self.pid = os.getpid()
        self.buffers_lock = RLock()  # a finalizer or a signal handler may print while it is held
        self._prints = PrintCapture()

    def install(self) -> None:
        """Start capturing. Several workers of a process may each have a capture."""
        self._prints.install()
        with _installing:
            logging.root.parent = logging.root.parent or _AboveRoot("above the root logger")
            logging.root.parent.addHandler(self)

    def uninstall(self) -> None:
        """Stop capturing. The last capture leaves the streams and loggers as they were."""
        self._prints.uninstall()
        with _installing:
            top = logging.root.parent
            if top is not None:
                top.removeHandler(self)
                if isinstance(top, _AboveRoot) and not top.handlers:
                    logging.root.parent = None

    def handle(self, record: logging.LogRecord) -> bool:
        """Give a record to the batch that has logged it. Needs no lock."""
        log = current_output.get()
        if isinstance(log, TaskLog) and log._capture is self:
            try:
                log.log(record)
            except Exception:  # noqa: BLE001  # as in any handler: the arguments may be wrong
                self.handleError(record)
        # This handler keeps `logging` from using its last resort, so that is done here.
        last_resort = logging.lastResort
        if last_resort and record.levelno >= last_resort.level and self._is_first(record):
            last_resort.handle(record)
        return True

    def _is_first(self, record: logging.LogRecord) -> bool:
        """Return whether no other handler has had a record."""
        named = logging.root.manager.loggerDict.get(record.name)
        logger: logging.Logger | None = named if isinstance(named, logging.Logger) else logging.root
        while logger is not None and not logger.handlers:
            logger = logger.parent
        return logger is not None and logger.handlers[:1] == [self]
