"""Sends the log records of worker processes and actor processes to the main process's handlers.

Each process sends its records over a socket of their own, as one datagram each. So records of
threads and of forked processes cannot mix, and what was sent before a process died still arrives.

In the child process, a `LogSender` is the handler of an extra logger, which is made the parent of
the root logger. The root logger has no handler there, so `logging.basicConfig` works as in any
program. If the program sets up handlers in the child, the same loggers of the main process do not
handle the record a second time.

The same socket carries what a task prints, and the output of a durable job (see
`runtime.processes.worker_output`). Every message has the number of the request that it belongs to.

A *request* is one call that the main process has sent to the child. A long message is split into
*parts*, each of which is a datagram.
"""

from __future__ import annotations

import errno
import itertools
import logging
import os
import pickle
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.interprocess.log_setup import (
    FallbackHandler,
    configure_if_asked,
    enable_own_loggers,
    logs_uncaught,
    uncaught_logged,
)
from holon_actors.interprocess.task_output import Output, PrintCapture, current_output
from holon_actors.util.values.secret_errors import without_secrets

if TYPE_CHECKING:
    import asyncio  # slow to import, and worker processes import this module


_HEAD = struct.Struct("<QII")  # the message's number, the part's index, the count of parts
_PART_BYTES = 1 << 15
_READ_BYTES = 1 << 16
_BUFFER_BYTES = 1 << 18
_FULL_WAIT_S = 0.001
# A message that announces more parts is dropped: it is too long, or it is garbage.
_PARTS_MAX = 1 << 12
# The most messages with missing parts that are kept. Their senders may have died.
_INCOMPLETE_MAX = 64
# The most datagrams that are read in one iteration of the event loop.
_PER_ITERATION_MAX = 100
# This is more datagrams than the socket holds, so reading that many empties it.
_QUEUE_MAX = 10_000

_SCALARS = frozenset({int, float, str, bytes, bool, type(None)})
_FORMATTER = logging.Formatter()


class Levels(NamedTuple):
    """The levels of a process's loggers."""

    below: int  # the level of `logging.disable`
    # The level of each logger by its name, and whether it is disabled. "" is the root logger.
    loggers: dict[str, tuple[int, bool]]
    # Whether the process logs warnings and uncaught exceptions, as servers do.
    logs_uncaught: bool = False


class LevelWatch:
    """Notices changes of the levels in this process. The check takes next to no time."""

    def __init__(self) -> None:
        self._last: Levels | None = None

    def changed(self) -> Levels | None:
        """Return the levels if they have changed since the last call, else None."""
        # `logging` empties this cache whenever a level changes.
        cache: dict[Any, Any] = getattr(logging.root, "_cache", {})
        if self in cache:
            return None
        cache[self] = True  # set before the levels are read, as another thread may change them
        levels = _levels()
        if levels == self._last:
            return None
        self._last = levels
        return levels

    def close(self) -> None:
        """Remove this object from the cache of `logging`."""
        getattr(logging.root, "_cache", {}).pop(self, None)


def _levels() -> Levels:
    manager = logging.root.manager
    loggers = {"": (logging.root.level, logging.root.disabled)}
    for name, logger in list(manager.loggerDict.items()):
        if isinstance(logger, logging.Logger) and (logger.level or logger.disabled):
            loggers[name] = logger.level, logger.disabled
    return Levels(manager.disable, loggers, logs_uncaught())


# --- in the other process ---


class LogSender(logging.Handler):
    """Sends the records of this process to the `LogReceiver` at the other end of `link`."""

    def __init__(self, link: socket.socket) -> None:
        super().__init__()
        # The number of messages sent so far.
        self.sent = 0
        self._link = link
        self._numbers = itertools.count()
        self._prints: PrintCapture | None = None
        self._levels = Levels(0, {"": (logging.WARNING, False)})
        self._top = logging.Logger("above the root logger")  # noqa: LOG001  # no child of the root
        self._top.addHandler(self)
        logging.root.parent = self._top
        self._hooks = ExitStack()  # open as long as the process runs
        logging.basicConfig = partial(configure_if_asked, logging.basicConfig)

    def handle(self, record: logging.LogRecord) -> bool:
        """Send a record. Needs no lock, and no other handler waits for it."""
        output = current_output.get()
        request = output.request if isinstance(output, _SentOutput) else 0
        try:
            data = pickle.dumps((request, "log", (*_fields(record), self._written(record))))
        except Exception:  # noqa: BLE001  # as in any handler: the message may not match its arguments
            self.handleError(record)
            return False
        self.send(data)
        return True

    def output_of(self, request: int) -> Output:
        """Return the `current_output` for the request with this number."""
        if self._prints is None:
            self._prints = PrintCapture()
            self._prints.install()
        return _SentOutput(self, request)

    def send(self, data: bytes) -> None:
        """Send a pickled record, or printed text."""
        parts = range(0, len(data), _PART_BYTES)
        # The number includes the process id, so that the messages of a forked process differ.
        number = os.getpid() << 32 | next(self._numbers) & 0xFFFFFFFF
        self.sent += 1
        try:
            for index, begin in enumerate(parts):
                head = _HEAD.pack(number, index, len(parts))
                self._send_part(head + data[begin : begin + _PART_BYTES])
        except OSError:
            pass  # the main process has ended, or the program has closed all files

    def _send_part(self, datagram: bytes) -> None:
        """Send a datagram, and wait while the socket is full. Only Linux waits by itself."""
        while True:
            try:
                self._link.send(datagram)
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                time.sleep(_FULL_WAIT_S)
            else:
                return

    def _written(self, record: logging.LogRecord) -> list[str]:
        """Return the loggers whose handlers in this process have had the record."""
        logger: Any = logging.root.manager.loggerDict.get(record.name)
        logger = logger if isinstance(logger, logging.Logger) else logging.root
        written = []
        while logger is not None and logger is not self._top:
            if any(not isinstance(handler, logging.NullHandler) for handler in logger.handlers):
                written.append(logger.name)
            logger = logger.parent if logger.propagate else None
        return written

    def adopt(self, levels: Levels) -> None:
        """Change the levels that have changed in the main process. Others stay as they are."""
        before = self._levels
        self._levels = levels
        if levels.logs_uncaught and not logs_uncaught():
            self._hooks.enter_context(uncaught_logged())
        if levels.below != before.below:
            logging.disable(levels.below)
        for name in {**before.loggers, **levels.loggers}:
            new = levels.loggers.get(name, (logging.NOTSET, False))
            if new != before.loggers.get(name, (logging.NOTSET, False)):
                _set_level(name, new)

    @contextmanager
    def loading(self) -> Iterator[None]:
        """Undo changes of levels by the modules that the block imports. The main process has
        imported them too, and may have set other levels since.
        """
        names = self._levels.loggers
        before = {name: logging.getLogger(name).level for name in names}
        try:
            yield
        finally:
            if self._levels.logs_uncaught:
                enable_own_loggers()
            for name, level in before.items():
                if logging.getLogger(name).level != level:
                    _set_level(name, names[name])


class _SentOutput:
    """The output of one request, for the `Output` that the main process has for it."""

    __slots__ = ("_sender", "request")

    def __init__(self, sender: LogSender, request: int) -> None:
        self._sender = sender
        self.request = request

    def write(self, stream: str, writer: int, text: str | None) -> None:
        plain = None if text is None else str(text)
        self._sender.send(pickle.dumps((self.request, "print", (stream, writer, plain))))

    def log(self, record: logging.LogRecord) -> None:
        self._sender.handle(record)


def _set_level(name: str, setting: tuple[int, bool]) -> None:
    logger = logging.getLogger(name)
    level, logger.disabled = setting
    logger.setLevel(level)


def _fields(record: logging.LogRecord) -> tuple[dict[str, Any], dict[str, tuple[bytes, str]]]:
    """Return the attributes of a record as two dicts. The first has the values of built-in types.
    The second has each other value both pickled and as a string, in case it cannot be unpickled.
    """
    fields = dict(vars(record))
    args = record.args
    if type(record.msg) is not str or (args and not _is_plain(args)):
        fields["msg"] = record.getMessage()
        args = None
    if record.exc_info:
        kind, error, trace = record.exc_info
        if error is not None:
            error = without_secrets(error)
        exc_info: Any = kind, error, trace
        fields["exc_text"] = record.exc_text or _FORMATTER.formatException(exc_info)
    fields["args"] = fields["exc_info"] = None
    pickled_fields = {
        name: (_pickled(value), str(value))
        for name, value in fields.items()
        if type(value) not in _SCALARS
    }
    for name in pickled_fields:
        del fields[name]
    fields["args"] = args
    return fields, pickled_fields


def _is_plain(args: Any) -> bool:
    if type(args) is dict:
        values: Any = args.values()
    elif type(args) is tuple:
        values = args
    else:
        values = (args,)
    return all(type(value) in _SCALARS for value in values)


def _pickled(value: Any) -> bytes:
    try:
        return pickle.dumps(value)
    except Exception:  # noqa: BLE001  # user code may run, and raise anything, while pickling
        return b""


# --- in the main process ---


class LogReceiver:
    """Passes the records of other processes to the loggers of this one, on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """`other_end` is for the other processes. Close it once they have it."""
        self._loop = loop
        self._link, self.other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.other_end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        # On macOS a datagram has to fit the receiver's buffer, which has only 4 KB by default.
        self._link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        self._link.setblocking(False)
        # For each message that still lacks parts, by its number: the parts so far, by their index.
        self._incomplete: dict[int, dict[int, bytes]] = {}
        # The number of the latest request. Only its messages go to `_output`.
        self._request = 0
        self._output: Output | None = None
        # It is called with each message that carries the output of a durable job.
        self.on_job_output: Callable[..., None] = lambda *content: None
        loop.add_reader(self._link, self.receive, _PER_ITERATION_MAX)

    def direct_to(self, output: Output | None) -> int:
        """Pass the output of the next request to `output`. Returns the number for
        `LogSender.output_of`, or 0 without an output.
        """
        self._request += 1
        self._output = output
        return 0 if output is None else self._request

    def receive(self, most: int = _QUEUE_MAX) -> None:
        """Handle the records that have arrived."""
        for _ in range(most):
            try:
                data = self._link.recv(_READ_BYTES)
            except OSError:  # there are no more, or this end is closed
                return
            message = self._assemble(data)
            if message is not None:
                # This callback has inherited the output of the caller that started the process.
                token = current_output.set(None)
                try:
                    self._handle(message)
                except Exception as error:  # noqa: BLE001  # a filter or handler may raise anything
                    text = "a log record of another process could not be handled"
                    self._loop.call_exception_handler({"message": text, "exception": error})
                finally:
                    current_output.reset(token)

    def _handle(self, data: bytes) -> None:
        try:
            request, kind, content = pickle.loads(data)  # noqa: S301  # trusted: see processes.py
            record = _rebuilt(*content[:2]) if kind == "log" else None
        except Exception:  # noqa: BLE001  # a flow has written garbage to the socket
            return
        output = self._output if request == self._request else None
        if kind == "job":
            self.on_job_output(*content)
        elif record is not None:
            _, _, written = content
            _pass_to_loggers(record, written)
            if output is not None:
                output.log(record)
        elif output is not None:
            output.write(*content)

    def close(self) -> None:
        """Handle the last records and close the socket."""
        if self._link.fileno() >= 0:
            self.receive()
            self._loop.remove_reader(self._link)
            self._link.close()
            self.other_end.close()

    def _assemble(self, data: bytes) -> bytes | None:
        """Take one datagram. Returns the whole message if this was its last missing part."""
        if len(data) < _HEAD.size:
            return None
        number, index, count = _HEAD.unpack_from(data)
        part = data[_HEAD.size :]
        if count == 1:
            return part
        if not index < count <= _PARTS_MAX:
            return None
        parts = self._incomplete.setdefault(number, {})
        parts[index] = part
        if len(parts) == count:
            del self._incomplete[number]
            return b"".join(parts[position] for position in range(count))
        if len(self._incomplete) > _INCOMPLETE_MAX:
            del self._incomplete[next(iter(self._incomplete))]
        return None


def _rebuilt(
    fields: dict[str, Any], pickled_fields: dict[str, tuple[bytes, str]]
) -> logging.LogRecord:
    """Make a log record of the two dicts of `_fields`."""
    record = logging.makeLogRecord({})
    start = record.created - record.relativeCreated / 1000
    fields["relativeCreated"] = (fields["created"] - start) * 1000
    vars(record).update(fields)
    for name, (pickled, text) in pickled_fields.items():
        try:
            setattr(record, name, pickle.loads(pickled))  # noqa: S301  # trusted: see processes.py
        except Exception:  # noqa: BLE001  # its class may exist only in the other process
            setattr(record, name, text)
    return record


def _pass_to_loggers(record: logging.LogRecord, written: list[str]) -> None:
    logger = logging.getLogger(record.name)
    if logger.isEnabledFor(record.levelno):  # the other process may not have the present levels
        if written:
            _handle_rest(logger, record, written)
        else:
            logger.handle(record)


def _handle_rest(logger: logging.Logger, record: logging.LogRecord, written: list[str]) -> None:
    """Pass a record to all loggers but those that have written it in the other process."""
    if not logger.filter(record):
        return
    current: logging.Logger | None = logger
    while current is not None:
        if current.name not in written:
            for handler in current.handlers:
                if record.levelno >= handler.level and not isinstance(handler, FallbackHandler):
                    handler.handle(record)
        current = current.parent if current.propagate else None
