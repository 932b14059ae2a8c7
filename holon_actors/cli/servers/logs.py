"""The log of a server command.

The application owns the root logger. Holon writes to stderr only what no handler of the application
gets. The setup starts when the options are read, so it also covers the import of the flow file.
"""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.configuration import option
from holon_actors.cli.output.log_formats import JsonLines, TextLines, log_line
from holon_actors.cli.settings import Settings
from holon_actors.interprocess.log_setup import (
    FallbackHandler,
    configure_if_asked,
    enable_own_loggers,
    replaced,
    uncaught_logged,
)
from holon_actors.util.tracebacks import application_frames
from holon_actors.util.values.secret_errors import without_secrets

if TYPE_CHECKING:
    from holon_actors.cli.servers.serving import ServingOptions


LEVELS = ("debug", "info", "warning", "error")

_LIBRARY = "holon_actors"


def _on_option(context: click.Context, parameter: click.Parameter, value: str) -> str:
    """Start the log once `--log-level` and `--log-format` are both known. This is the callback of
    both, which click may call in either order.
    """
    values = {**context.params, parameter.name: value}
    level = values.get("log_level")
    log_format = values.get("log_format")
    if level in LEVELS and isinstance(log_format, str) and not context.resilient_parsing:
        context.find_root().with_resource(_logging(level, log_format))
        context.ensure_object(Settings).json_log = log_format == "json"
    return value


LOG_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    option(
        "--log-level",
        type=click.Choice(LEVELS),
        default="warning",
        show_default=True,
        callback=_on_option,
        help="Minimum level of the messages logged to stderr.",
    ),
    option(
        "--log-format",
        type=click.Choice(("text", "json")),
        default="text",
        show_default=True,
        callback=_on_option,
        help="Format of the log messages.",
    ),
)


def notice(text: str) -> None:
    """Write a line for the operator to stderr, whatever the log level. Never raises."""
    handler = _installed()
    if handler is not None and isinstance(handler.formatter, JsonLines):
        text = log_line(logging.INFO, text)
    with suppress(OSError, ValueError, RuntimeError, AttributeError):
        try:
            sys.stderr.write(f"{text}\n")
        except RuntimeError:  # in a signal handler that has interrupted a buffered write
            os.write(sys.stderr.fileno(), f"{text}\n".encode(errors="backslashreplace"))
        sys.stderr.flush()


@contextmanager
def server_logging(options: ServingOptions) -> Iterator[None]:
    """Log during the block, unless the options of the command have started the log already."""
    with _logging(options.log_level, options.log_format) as handler, ExitStack() as stack:
        root = logging.root
        is_unconfigured = not root.handlers and root.level == handler.min_level
        # A worker collects the INFO records of its jobs. So let loggers create those records, but
        # keep them off stderr.
        if options.captures_info and is_unconfigured and root.level > logging.INFO:
            stack.enter_context(_level(root, logging.INFO))
            stack.enter_context(replaced(handler, "hides_info", True))
        yield


class _Stderr(FallbackHandler):
    """The handler that writes to stderr. `min_level` is the level of `--log-level`."""

    def __init__(self, min_level: int, log_format: str) -> None:
        super().__init__()
        self.min_level = min_level
        # This is true if the root logger's level was lowered only to capture the logs of jobs.
        self.hides_info = False
        self.setFormatter(JsonLines() if log_format == "json" else TextLines())

    def filter(self, record: logging.LogRecord) -> bool:
        if not self.hides_info:
            return True
        return record.levelno >= self.min_level or _has_own_level(record.name)


def _installed() -> _Stderr | None:
    """Return the handler that `_logging` has installed, or None."""
    top = logging.root.parent
    if top is None:
        return None
    return next((handler for handler in top.handlers if isinstance(handler, _Stderr)), None)


@contextmanager
def _logging(level: str, log_format: str) -> Iterator[_Stderr]:
    """Install the handler during the block, unless it is installed already.

    It is attached to a logger above the root logger, so the application's own setup of the root
    logger neither sees nor removes it.
    """
    handler = _installed()
    if handler is not None:
        yield handler
        return
    from logging import config  # noqa: PLC0415  # keeps startup fast

    root = logging.root
    min_level = logging.getLevelNamesMapping()[level.upper()]
    handler = _Stderr(min_level, log_format)
    top = root.parent or logging.Logger("above the root logger")  # noqa: LOG001  # must be outside the tree
    with ExitStack() as stack:
        stack.enter_context(replaced(root, "parent", top))
        top.addHandler(handler)
        stack.callback(top.removeHandler, handler)
        if not root.handlers:
            stack.enter_context(_level(root, min_level))
        # Holon's logger gets the level too, in case the application sets that of the root logger.
        if min_level < logging.WARNING:
            stack.enter_context(_level(logging.getLogger(_LIBRARY), min_level))
        basic = partial(configure_if_asked, logging.basicConfig)
        stack.enter_context(replaced(logging, "basicConfig", basic))
        for name in ("dictConfig", "fileConfig"):
            stack.enter_context(replaced(config, name, _keeping_loggers(getattr(config, name))))
        stack.enter_context(_readable_errors())
        stack.enter_context(uncaught_logged())
        yield handler


@contextmanager
def _level(logger: logging.Logger, level: int) -> Iterator[None]:
    previous_level = logger.level
    logger.setLevel(level)
    try:
        yield
    finally:
        logger.setLevel(previous_level)


def _has_own_level(name: str) -> bool:
    """Return whether the program has set the level of a logger, or of one above it."""
    logger: logging.Logger | None = logging.getLogger(name)
    while logger is not None and logger is not logging.root:
        if logger.level:
            return True
        logger = logger.parent
    return False


def _keeping_loggers(configure: Callable[..., None]) -> Callable[..., None]:
    """Wrap `dictConfig` or `fileConfig`, which would disable Holon's existing loggers."""

    @wraps(configure)
    def configured(*args: Any, **settings: Any) -> None:
        try:
            configure(*args, **settings)
        finally:
            enable_own_loggers()

    return configured


@contextmanager
def _readable_errors() -> Iterator[None]:
    """Remove secrets and Holon's own frames from the exceptions of log records.

    This is done in the record factory, so that it applies to every handler.
    """
    inner = logging.getLogRecordFactory()

    def make(*args: Any, **fields: Any) -> logging.LogRecord:
        record = inner(*args, **fields)
        if not isinstance(record.exc_info, tuple):
            return record
        _, error, trace = record.exc_info
        if error is not None:
            error = without_secrets(error)
            if record.name.partition(".")[0] == _LIBRARY:
                trace = application_frames(error)
            record.exc_info = type(error), error, trace
        return record

    logging.setLogRecordFactory(make)
    try:
        yield
    finally:
        if logging.getLogRecordFactory() is make:
            logging.setLogRecordFactory(inner)
