"""Shows the library's log records on stderr while a command runs: one line each, and tracebacks
with `--debug`.

If a flow file sets up logging itself, its setup is left alone.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

import click

from holon_actors.cli.output.reporting import note
from holon_actors.cli.settings import Settings
from holon_actors.interprocess.log_setup import enable_own_loggers

LIBRARY = "holon_actors"


@contextmanager
def readable_logs() -> Iterator[None]:
    """Print the library's warnings and errors as plain lines. For use inside a click command."""
    enable_own_loggers()
    logger = logging.getLogger(LIBRARY)
    settings = click.get_current_context().find_object(Settings) or Settings()
    if settings.debug or logger.hasHandlers():
        yield
        return

    handler = _Lines(logging.WARNING)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@contextmanager
def only_errors(*names: str) -> Iterator[None]:
    """Drop the warnings of some loggers during the block."""
    levels = {logger: logger.level for logger in map(logging.getLogger, names)}
    for logger in levels:
        logger.setLevel(logging.ERROR)
    try:
        yield
    finally:
        for logger, level in levels.items():
            logger.setLevel(level)


class _Lines(logging.Handler):
    """Prints one line per record. Tracebacks are for `--debug`."""

    def emit(self, record: logging.LogRecord) -> None:
        line = f"{record.levelname.lower()}: {record.getMessage()}"
        _, error, _ = record.exc_info or (None, None, None)
        if error is not None:
            line += f": {type(error).__name__}: {error}"
        note(line)
