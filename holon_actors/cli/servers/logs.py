"""The log of a server command."""

from __future__ import annotations

import json
import logging
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import click

from holon_actors.cli.options.configuration import option

if TYPE_CHECKING:
    from holon_actors.cli.servers.serving import ServingOptions

__all__ = ["LOG_OPTIONS", "notice", "server_logging"]

LEVELS = ("debug", "info", "warning", "error")

LOG_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    option(
        "--log-level",
        type=click.Choice(LEVELS),
        default="warning",
        show_default=True,
        help="Minimum level of the messages logged to stderr.",
    ),
    option(
        "--log-format",
        type=click.Choice(("text", "json")),
        default="text",
        show_default=True,
        help="Format of the log messages.",
    ),
)


# The format of this process's stderr. Threads and signal handlers have no click context.
_stderr_format = "text"


def notice(text: str) -> None:
    """Write a line for the operator to stderr, whatever the log level. Never raises."""
    if _stderr_format == "json":
        text = _JsonLines().format(logging.LogRecord("holon", logging.INFO, "", 0, text, (), None))
    with suppress(OSError, ValueError, RuntimeError, AttributeError):
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()


@contextmanager
def server_logging(options: ServingOptions) -> Iterator[None]:
    """Log to stderr, unless the flow file has set up logging by itself."""
    global _stderr_format
    _stderr_format = options.log_format
    root = logging.getLogger()
    if root.handlers:
        yield
        return
    handler = logging.StreamHandler()
    json_wanted = options.log_format == "json"
    handler.setFormatter(_JsonLines() if json_wanted else _Text(_TEXT_FORMAT))
    level = root.level
    wanted = logging.getLevelNamesMapping()[options.log_level.upper()]
    root.setLevel(min(wanted, logging.INFO) if options.captures_info else wanted)
    if root.level < wanted:
        handler.addFilter(lambda record: record.levelno >= wanted or _has_own_level(record.name))
    root.addHandler(handler)
    try:
        yield
    finally:
        root.removeHandler(handler)
        root.setLevel(level)


def _has_own_level(name: str) -> bool:
    """Return whether the program has set the level of a logger, or of one above it."""
    logger: logging.Logger | None = logging.getLogger(name)
    while logger is not None and logger is not logging.root:
        if logger.level:
            return True
        logger = logger.parent
    return False


_TEXT_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


class _Text(logging.Formatter):
    """Indents all lines of a record but the first, so that no text in it looks like a record."""

    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(super().format(record).splitlines())


class _JsonLines(logging.Formatter):
    """Formats log records as JSON Lines, with the time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        at = time.gmtime(record.created)
        line = {
            "time": f"{time.strftime('%Y-%m-%dT%H:%M:%S', at)}.{int(record.msecs):03d}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line, ensure_ascii=False)
