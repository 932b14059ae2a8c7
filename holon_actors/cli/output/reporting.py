"""Reports errors to the user: one line on stderr with what failed and where.

With `--json` the line is a JSON object; with `--debug` the traceback comes first. Control
characters in exception messages and file names are made visible, so that they cannot control the
terminal.
"""

import logging
import sys
import traceback
from typing import Any

import click

from holon_actors.cli.errors import CommandMissing, FlowFailed, ItemsFailed
from holon_actors.cli.exits import ExitCode, exit_code_of
from holon_actors.cli.output.log_formats import log_line
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.cli.settings import Settings
from holon_actors.errors import HolonError, see_manual
from holon_actors.util.failed_task import failed_task_of
from holon_actors.util.values.secret_errors import without_secrets

MESSAGE_LIMIT = 2_000


def report(error: BaseException, settings: Settings) -> int:
    """Report `error` on stderr. Returns the exit code."""
    code = exit_code_of(error)
    error = without_secrets(error)
    if settings.json_log and not settings.json:
        trace = "".join(traceback.format_exception(error)) if settings.debug else None
        _write(log_line(logging.ERROR, _wording(error)[0], trace))
        return code
    if settings.debug:
        traceback.print_exception(error, file=sys.stderr)

    if isinstance(error, CommandMissing) and not settings.json:
        _write(error.format_message())
        return code

    message, hint = _wording(error)
    message += _place_in_table(error, code, settings)
    if settings.json:
        _write(_as_json(error, message, code, settings))
    else:
        if isinstance(error, ItemsFailed):
            for item in _failed_items(error, settings):
                reason = ": ".join(filter(None, (item["type"], item["message"])))
                place = f" ({item['place']})" if "place" in item else ""
                note(f"item {item['index']} ({item['input']}): {reason}{place}")
        hides_traceback = (
            not settings.debug and code == ExitCode.FAILED and _remote_traceback(error)
        )
        advice = " (--debug shows the traceback)" if hides_traceback else ""
        cause = error.error if isinstance(error, FlowFailed) else error
        _write(f"error: {message}{advice}{see_manual(type(cause))}")
        if hint:
            _write(hint)
    return code


def note(text: str) -> None:
    """Print a line for the user on stderr."""
    _write(printable(text))


def printable(text: str) -> str:
    """Return `text` on one line, without characters that would control the terminal."""
    return visible(" ".join(text.split()))


def shortened(text: str, length: int = 60) -> str:
    """Return the text, or its start with `...` if it is longer than `length`."""
    return text if len(text) <= length else f"{text[: length - 3]}..."


def counted(count: int, noun: str) -> str:
    """Return a number with its noun, such as "1 job" or "2 jobs"."""
    return f"1 {noun}" if count == 1 else f"{count} {noun}s"


def _wording(error: BaseException) -> tuple[str, str]:
    """Return the message, and a line of help or ""."""
    if isinstance(error, click.UsageError):
        ctx = error.ctx
        hint = f"try '{ctx.command_path} --help'" if ctx is not None else ""
        return _shorten(error.format_message()), hint
    if isinstance(error, click.ClickException):
        return _shorten(error.format_message()), ""
    if isinstance(error, (KeyboardInterrupt, click.Abort)):
        return "interrupted", ""
    return _shorten(_text_of(error)), ""


def _text_of(error: BaseException) -> str:
    text = str(error)
    if isinstance(error, HolonError) and text:
        return f"{text}{_place_of(error)}"
    name = type(error).__name__
    return f"{name}: {text}" if text else name


def _place_of(error: HolonError) -> str:
    """Return which task of a job has failed and on which worker, unless the message has that."""
    task = failed_task_of(error)
    if task is None:
        return ""
    from holon_actors.distributed.errors import PoisonTask  # noqa: PLC0415  # keeps startup fast

    return "" if isinstance(error, PoisonTask) else f" ({task})"


def _place_in_table(error: BaseException, code: int, settings: Settings) -> str:
    """Return where a CSV file has the input that a flow has rejected, or ""."""
    if settings.input_table is None or code != ExitCode.USAGE:
        return ""
    from holon_actors.runtime import outcomes  # noqa: PLC0415  # keeps startup fast

    cause = error.error if isinstance(error, FlowFailed) else error
    if outcomes.outcome_of_error(cause) is not outcomes.CallOutcome.INVALID_INPUT:
        return ""
    place = settings.input_table.first_invalid_place()
    return "" if place is None else f" ({printable(place)})"


def _failed_items(error: ItemsFailed, settings: Settings) -> list[dict[str, Any]]:
    """Return the failed items, each with its `place` if they are the rows of a CSV file."""
    table = settings.input_table
    if table is None:
        return list(error.failed)
    return [{**item, "place": table.place_of(item["index"])} for item in error.failed]


def _shorten(message: str) -> str:
    line = printable(message)
    if len(line) <= MESSAGE_LIMIT:
        return line
    return f"{line[:MESSAGE_LIMIT]}... (truncated; --debug shows the full message)"


def _as_json(error: BaseException, message: str, code: int, settings: Settings) -> str:
    # Report the type of the flow's own error, as `FlowFailed` only adds the flow's name.
    cause = error.error if isinstance(error, FlowFailed) else error
    content: dict[str, object] = {
        "type": type(cause).__name__,
        "message": message,
        "exit_code": int(code),
    }
    if isinstance(error, ItemsFailed):
        content |= {"total": error.total, "failed": _failed_items(error, settings)}
    trace = _remote_traceback(error)
    if trace:
        content["traceback"] = trace
    return json_line({"error": content})


def _remote_traceback(error: BaseException) -> str:
    """Return the traceback of an error that a worker or node has raised, or ""."""
    cause = error.error if isinstance(error, FlowFailed) else error
    if not hasattr(cause, "__notes__"):
        return ""
    from holon_actors.actors.remote.error_codec import remote_traceback  # noqa: PLC0415  # keeps startup fast

    return remote_traceback(cause)


def _write(line: str) -> None:
    try:
        click.echo(line, err=True)
    except BrokenPipeError, UnicodeEncodeError:
        # stderr is closed, or its encoding lacks a character: the exit code still reports the
        # failure.
        pass
