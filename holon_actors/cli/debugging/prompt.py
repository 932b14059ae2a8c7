"""Reads the commands of `holon debug` from the terminal or from stdin.

On a terminal an error ends only its line. Without one, the first error ends the command with its
exit code, and a flow that is still paused when the commands are over runs to its end.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TextIO

import click

from holon_actors.cli.debugging import commands
from holon_actors.cli.debugging.live import LiveRun
from holon_actors.cli.debugging.stops import RecordedFlow
from holon_actors.cli.execution import RunOptions, error_from
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.input.prompt_lines import typed_lines
from holon_actors.cli.output.reporting import printable, report
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import data_only_stdout
from holon_actors.cli.settings import Settings
from holon_actors.runtime.outcomes import error_of_run


class DebugPrompt:
    """Runs lines as commands, and prints their responses on stdout."""

    def __init__(self, flow: LiveRun | RecordedFlow, settings: Settings) -> None:
        self._flow = flow
        self._commands = commands.Commands(flow)
        self._settings = settings

    def run(self) -> int:
        """Run lines until there are no more. Returns the exit code: that of the flow, if it has
        ended.
        """
        is_terminal = sys.stdin.isatty()
        with _responses_only(is_terminal) as out:
            first_stop = (
                self._flow.start() if isinstance(self._flow, LiveRun) else self._flow.look()
            )
            self._print(commands.stop_response(first_stop), out)
            lines = (
                typed_lines(self._label, self._commands.completions) if is_terminal else sys.stdin
            )
            for line in lines:
                code = self._line(line, out)
                if code is None:
                    return self._outcome()
                if code != ExitCode.OK and not is_terminal:
                    return code
            if not is_terminal and isinstance(self._flow, LiveRun):
                self._run_out(self._flow, out)
            return self._outcome()

    def _label(self) -> str:
        stop = self._flow.look()
        label = stop.status if stop.current is None else stop.current.node
        return printable(label)

    def _line(self, line: str, out: TextIO) -> int | None:
        """Run one line. Returns its exit code, or None for `quit`."""
        word = line.strip().partition(" ")[0]
        if not word or word.startswith("#"):
            return ExitCode.OK
        try:
            if word == "help":
                response = commands.Response(_help(), commands.HELP)
            elif commands.verb_of(word) == commands.LEAVE:
                return None
            else:
                response = self._commands.run(line)
        except BrokenPipeError:
            raise
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001  # reported like in `main`
            return report(error, self._settings)
        self._print(response, out)
        return ExitCode.OK

    def _run_out(self, flow: LiveRun, out: TextIO) -> None:
        """Run a paused flow to its end, because stdin has no more commands."""
        if flow.look().status == "paused":
            self._print(commands.stop_response(flow.run_out()), out)

    def _outcome(self) -> int:
        """Report the error of a flow that has failed, and return the exit code."""
        if not isinstance(self._flow, LiveRun):
            return ExitCode.OK
        error = self._flow.error
        if error is None:
            return ExitCode.OK
        flow = self._flow.flow
        return report(error_from(flow, error_of_run(error, flow), RunOptions(), ()), self._settings)

    def _print(self, response: commands.Response, out: TextIO) -> None:
        text = json_line(response.data) if self._settings.json else response.text
        click.echo(text, file=out)
        out.flush()


def _help() -> str:
    return "\n".join(f"  {line:<32}{text}" for line, text in commands.HELP.items())


@contextmanager
def _responses_only(is_terminal: bool) -> Iterator[TextIO]:
    """Yield the stream for the responses to commands.

    Without a terminal, a program reads stdout, so everything that the flow prints goes to stderr
    for the whole session. On a terminal nothing is redirected.
    """
    if is_terminal:
        yield sys.stdout
        return
    with ExitStack() as opened:
        out = sys.stdout
        try:
            copy = os.dup(out.fileno())
        except OSError, ValueError:  # stdout has no descriptor, as in tests
            pass
        else:
            out = opened.enter_context(open(copy, "w", encoding=out.encoding, errors=out.errors))  # noqa: PTH123
        opened.enter_context(data_only_stdout())
        yield out
