"""What servers and their worker processes change in `logging`.

There are two aims. The application's own setup of logging must work whenever it runs, so Holon adds
no handler to the root logger. And nothing may reach stderr except through the log, so warnings and
uncaught exceptions are logged.
"""

import logging
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

# Holon's loggers, and those of the libraries that report its failures.
_OWN = ("holon_actors", "holon_transports", "asyncio", "aiohttp", "py")

_logger = logging.getLogger("holon_actors")


class FallbackHandler(logging.StreamHandler):  # type: ignore[type-arg]  # generic only for mypy
    """Writes the records that no handler of the application gets. It belongs to an extra logger
    that is made the parent of the root logger, because `logging.basicConfig` does nothing once the
    root logger has a handler.
    """

    def handle(self, record: logging.LogRecord) -> bool:
        """Write a record, unless a logger between its own and the root logger has a handler."""
        logger: Any = logging.root.manager.loggerDict.get(record.name)
        logger = logger if isinstance(logger, logging.Logger) else logging.root
        while logger is not None and logger is not logging.root.parent:
            if any(not isinstance(handler, logging.NullHandler) for handler in logger.handlers):
                return False
            logger = logger.parent
        return bool(super().handle(record))


def configure_if_asked(configure: Callable[..., None], **settings: Any) -> None:
    """Replace `logging.basicConfig`, which is passed as `configure`, and ignore a call without
    settings. `logging.warning` and the like make such a call if the root logger has no handler. It
    would add a default handler, which would take all further records.
    """
    if settings:
        configure(**settings)


def enable_own_loggers() -> None:
    """Enable Holon's loggers again. They exist before the application configures logging, so
    `disable_existing_loggers` disables them.
    """
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if isinstance(logger, logging.Logger) and logger.disabled:
            logger.disabled = name.partition(".")[0] not in _OWN
    # Setting the same level again makes `log_records.LevelWatch` read the levels again.
    logging.root.setLevel(logging.root.level)


@contextmanager
def replaced(owner: object, name: str, value: object) -> Iterator[None]:
    """Replace an attribute during the block. A later replacement by the application stays."""
    before = getattr(owner, name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        if getattr(owner, name) is value:
            setattr(owner, name, before)


@contextmanager
def uncaught_logged() -> Iterator[None]:
    """During the block, log warnings and the exceptions that Python would print to stderr."""
    global _blocks  # noqa: PLW0603  # the hooks belong to the process
    with ExitStack() as stack:
        if threading.excepthook is threading.__excepthook__:
            stack.enter_context(replaced(threading, "excepthook", _log_of_thread))
        if sys.unraisablehook is sys.__unraisablehook__:
            stack.enter_context(replaced(sys, "unraisablehook", _log_unraisable))
        if sys.excepthook is sys.__excepthook__:
            hook = partial(_log_uncaught, "uncaught exception")
            stack.enter_context(replaced(sys, "excepthook", hook))
        logging.captureWarnings(True)
        stack.callback(logging.captureWarnings, False)
        _blocks += 1
        try:
            yield
        finally:
            _blocks -= 1


_blocks = 0  # how many `uncaught_logged` blocks are open


def logs_uncaught() -> bool:
    """Return whether this process is within `uncaught_logged`."""
    return _blocks > 0


def _log_uncaught(text: str, *error: Any) -> None:
    _logger.error("%s", text, exc_info=error)


def _log_of_thread(report: threading.ExceptHookArgs) -> None:
    if report.exc_type is not SystemExit:
        text = f"uncaught exception in thread {getattr(report.thread, 'name', '?')!r}"
        _log_uncaught(text, report.exc_type, report.exc_value, report.exc_traceback)


def _log_unraisable(report: Any) -> None:
    place = getattr(report.object, "__qualname__", type(report.object).__name__)
    text = f"{report.err_msg or 'Exception ignored in'} {place}"
    _log_uncaught(text, report.exc_type, report.exc_value, report.exc_traceback)
