"""The two formats of a server's log on stderr.

A record of a Celery task's logger has the attribute `holon_task`, with the task's name and id.
"""

import logging
import time

from holon_actors.cli.output.terminal_text import json_line


class TextLines(logging.Formatter):
    """Indents all lines of a record but the first, so that no text in it looks like a record."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802  # The name in `logging`.
        if hasattr(record, "holon_task"):
            record.message = f"{record.holon_task}: {record.message}"
        return super().formatMessage(record)

    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(super().format(record).splitlines())


class JsonLines(logging.Formatter):
    """Formats log records as JSON Lines, with the time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        return json_line(self.to_fields(record))

    def to_fields(self, record: logging.LogRecord) -> dict[str, str]:
        """Return the fields of a record's line."""
        created = time.gmtime(record.created)
        line = {
            "time": f"{time.strftime('%Y-%m-%dT%H:%M:%S', created)}.{int(record.msecs):03d}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if hasattr(record, "holon_task"):
            line["task"] = record.holon_task
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        elif record.exc_text:  # a record from a worker process has only the text
            line["traceback"] = record.exc_text
        if record.stack_info:
            line["stack"] = record.stack_info
        return line


def log_line(level: int, text: str, traceback: str | None = None) -> str:
    """Return a line for a JSON log that no logger has made."""
    return json_line(log_fields(level, text, traceback))


def log_fields(level: int, text: str, traceback: str | None = None) -> dict[str, str]:
    """Return the fields of a `log_line`."""
    record = logging.LogRecord("holon_actors", level, "", 0, text, (), None)
    record.exc_text = traceback
    return JsonLines().to_fields(record)
