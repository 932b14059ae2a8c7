"""The prompt of `holon attach`, which runs the other commands line by line against one system.

Each line is a command with a connection of its own, so the prompt goes on working when the system
is restarted. On a terminal, the prompt has a history and completes verbs and paths, and an error
ends only its line. Without a terminal, as in a script, the first error ends the prompt with its
exit code.

A *verb* is the first word of a line, which names the command.
"""

import json
import re
import shlex
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from importlib import import_module

import click

from holon_actors.cli.attach.prompt_commands import PROMPT_VERBS
from holon_actors.cli.command_list import COMMANDS
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.input.prompt_lines import typed_lines
from holon_actors.cli.output.reporting import report
from holon_actors.cli.settings import Settings

# Verbs that are also commands of `holon`.
VERBS = ("ls", "tree", "ps", "top", "tell", "ask", "stop", "trace", "dump")
LEAVE = ("quit", "exit")
# A `[` starts a JSON list if it starts a word, and no quote, comment or object comes before it.
_BEFORE_LIST = re.compile(r"""[^'"#{\[]*\s\[""")
_WITH_JSON = ("tell", "ask")  # the verbs whose message may be JSON without quotes

# Takes the path of an actor, and returns the paths of its children.
Complete = Callable[[str], Sequence[str]]


def run_verb(verb: str, words: Sequence[str], fixed: Sequence[str], settings: Settings) -> None:
    """Run one verb. `fixed` has the arguments of every line: the system and its options.

    Raises UsageError for an unknown verb, and the errors of the command.
    """
    command = command_of(verb)
    command.main([*fixed, *words], prog_name=verb, standalone_mode=False, obj=settings)


def command_of(verb: str) -> click.Command:
    """Return the command of a verb. Raises UsageError."""
    if verb in VERBS:
        command: click.Command = import_module(f"holon_actors.cli.commands.{verb}").command
        return command
    if verb in PROMPT_VERBS:
        return PROMPT_VERBS[verb]
    raise click.UsageError(f"unknown command {verb!r}; try 'help'")


def split_line(line: str) -> list[str]:
    """Split a line into words like a shell. JSON needs no quotes: in `tell /user/ada {...}` the
    object is one word, and so is a list. Raises ValueError for quotes that do not close.
    """
    starts_with_list = _BEFORE_LIST.match(line) is not None
    head, bracket, rest = line.partition("[" if starts_with_list else "{")
    # After an odd number of quotes, the bracket is within a quoted word and needs no special care.
    leading_words = shlex.split(head, comments=True) if head.count("'") % 2 == 0 else []
    if not bracket or not leading_words or leading_words[0] not in _WITH_JSON:
        return shlex.split(line, comments=True)
    json_and_rest = bracket + rest
    try:
        _, json_end = json.JSONDecoder().raw_decode(json_and_rest)
    except ValueError:
        return shlex.split(line, comments=True)
    trailing_words = shlex.split(json_and_rest[json_end:], comments=True)
    return [*leading_words, json_and_rest[:json_end], *trailing_words]


@dataclass
class Prompt:
    """Reads lines and runs them as commands."""

    label: str
    fixed: Sequence[str]  # the arguments of every line: the system and its options
    settings: Settings
    complete: Complete

    def run(self) -> int:
        """Run lines until there are no more. Returns the exit code."""
        interactive = sys.stdin.isatty()
        lines = typed_lines(lambda: self.label, self._completions) if interactive else sys.stdin
        for line in lines:
            code = self._run_line(line)
            if code is None:
                break
            if code != ExitCode.OK and not interactive:
                return code
        return ExitCode.OK

    def _run_line(self, line: str) -> int | None:
        """Run one line. Returns its exit code, or None for `quit`."""
        try:
            words = split_line(line)
        except ValueError as error:
            return report(click.UsageError(str(error).lower()), self.settings)
        if not words:
            return ExitCode.OK
        verb, *rest = words
        if verb in LEAVE:
            return None
        if verb == "help":
            click.echo(_help())
            return ExitCode.OK
        return self._run(verb, rest)

    def _run(self, verb: str, rest: Sequence[str]) -> int:
        try:
            run_verb(verb, rest, self.fixed, self.settings)
        except click.exceptions.Exit as ended:
            return ended.exit_code
        except BrokenPipeError:
            raise
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001  # reported like in `main`
            return report(error, self.settings)
        return ExitCode.OK

    def _completions(self, before: str, text: str) -> list[str]:
        """Complete the word `text`: as a verb if nothing is `before` it, and else as a path."""
        return _paths(text, self.complete) if before.strip() else _verbs(text)


def _help() -> str:
    lines = [f"  {verb:<12}{COMMANDS[verb]}" for verb in VERBS]
    lines += [f"  {verb:<12}{PROMPT_VERBS[verb].get_short_help_str(80)}" for verb in PROMPT_VERBS]
    return "\n".join([*lines, "  help, quit", "Run 'COMMAND --help' for more information."])


def _verbs(text: str) -> list[str]:
    return [f"{verb} " for verb in (*VERBS, *PROMPT_VERBS, "help", *LEAVE) if verb.startswith(text)]


def _paths(text: str, complete: Complete) -> list[str]:
    if not text.startswith("/"):
        return []
    parent = text.rpartition("/")[0] or "/"
    return [path for path in complete(parent) if path.startswith(text)]
