"""The commands at the prompt of `holon debug`.

`Commands.run` takes a line and returns a `Response`. A *move*, such as `step`, goes to the flow.
Any other verb is carried out by the method of its name, so `break` by `_break`.
"""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from holon_actors.cli.debugging.live import LiveRun
from holon_actors.cli.debugging.stops import RecordedFlow, Stop, run_line
from holon_actors.cli.errors import CaseFileError
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.output.writing import check_writable, write_file
from holon_actors.typed_values.json_values import exact_json, exact_value, with_marks
from holon_actors.viz import Recording
from holon_actors.viz.debugger.errors import NotPaused

LEAVE = "quit"
HELP = {
    "step": "run the current node and pause at the next one",
    "into": "pause at the first node inside this one",
    "out": "run to the end of the enclosing composition",
    "resume": "run to the next breakpoint, or to the end",
    "to NODE": "run to a node",
    "pause": "pause a flow that is still running after Ctrl-C",
    "back": "go back to the previous node (recordings only)",
    "restart": "restart the flow with the same input",
    "break NODE [if PYTHON]": "pause before a node; the condition can use `value`",
    "break tag TAG [if PYTHON]": "pause before every node with this tag",
    "break error [NODE] [if PYTHON]": "pause after an error; the condition can use `error`",
    "break": "list the breakpoints",
    "clear [NUMBER]": "remove one breakpoint, or all of them",
    "edit VALUE": "replace the input of the current node; after an error, retry the node",
    "event NAME [VALUE]": "send an event to a durable flow; VALUE is JSON, or else a string",
    "state": "show the current position",
    "value": "show the full value",
    "stack": "show the enclosing nodes",
    "history": "show the input and result of every node",
    "save FILE": "save the run as a recording for `holon debug FILE`",
    "case FILE [NAME]": "save the run as a test case for `holon test`",
    "quit": "cancel the flow and exit",
}
_VERBS = tuple(dict.fromkeys(line.split()[0] for line in HELP))
_ALIASES = {
    "b": "break",
    "breakpoint": "break",
    "set_breakpoint": "break",
    "c": "resume",
    "continue": "resume",
    "exit": "quit",
    "i": "into",
    "n": "step",
    "next": "step",
    "o": "out",
    "p": "value",
    "print": "value",
    "result": "value",
    "q": "quit",
    "run": "resume",
    "s": "step",
    "step_into": "into",
    "step_out": "out",
    "step_over": "step",
    "until": "to",
    "where": "stack",
}
_MOVES = frozenset({*LiveRun.moves, *RecordedFlow.moves})


def verb_of(word: str) -> str:
    """Return the command that a word stands for. Raises UsageError."""
    verb = _ALIASES.get(word, word)
    if verb not in _VERBS:
        raise click.UsageError(f"unknown command {word!r}; try 'help'")
    return verb


@dataclass(frozen=True)
class Response:
    """The response of a command: `text`, or `data` with `--json`."""

    text: str
    data: Any


class Commands:
    """Carries out the lines of a prompt."""

    def __init__(self, flow: LiveRun | RecordedFlow) -> None:
        self._flow = flow

    def run(self, line: str) -> Response:
        """Run a line. Raises UsageError, and the errors of the command."""
        word, _, rest = line.strip().partition(" ")
        verb = verb_of(word)
        rest = rest.strip()
        if verb == "step" and rest in ("into", "out", "over"):
            verb = verb_of(f"step_{rest}")
            rest = ""
        try:
            if verb in _MOVES:
                return stop_response(self._move(verb, rest))
            carry_out: Callable[[str], Response] = getattr(self, f"_{verb}")
            return carry_out(rest)
        except NotPaused as error:  # Its message names a method of the Python API.
            raise NotPaused(repr(verb), error.status) from None

    def completions(self, before: str, text: str) -> Sequence[str]:
        """Return the words that can follow `before` and start with `text`."""
        if not before.strip():
            return [f"{verb} " for verb in (*_VERBS, "help") if verb.startswith(text)]
        words = before.split()
        if words[0] in ("break", "b"):
            return [name for name in ("error", "tag", *self._flow.names) if name.startswith(text)]
        if words[0] in ("to", "until"):
            return [name for name in self._flow.names if name.startswith(text)]
        return []

    def _move(self, verb: str, node: str) -> Stop:
        if verb not in self._flow.moves:
            if verb == "pause":
                raise click.UsageError(f"{verb!r} is not available in a recording")
            raise click.UsageError(f"{verb!r} is only available in a recording")
        if verb == "to" and not node:
            raise click.UsageError("usage: to NODE")
        if verb != "to" and node:
            raise click.UsageError(f"{verb!r} takes no arguments")
        return self._flow.move(verb, node)

    # --- inspection ---

    def _state(self, _rest: str) -> Response:
        return stop_response(self._flow.look())

    def _value(self, _rest: str) -> Response:
        stop = self._flow.look()
        value = stop.result if stop.current is None else stop.current.value
        return Response(json_line(value), value)

    def _stack(self, _rest: str) -> Response:
        runs = self._flow.look().stack
        lines = [run_line(run, depth) for depth, run in enumerate(runs)]
        return Response("\n".join(lines), runs)

    def _history(self, _rest: str) -> Response:
        depths: dict[int | None, int] = {None: -1}
        lines = []
        for run in self._flow.runs:
            depths[run.number] = depth = depths.get(run.parent, -1) + 1
            lines.append(run_line(run, depth))
        return Response("\n".join(lines), self._flow.runs)

    # --- breakpoints and edits ---

    def _break(self, rest: str) -> Response:
        flow = self._running("break")
        if rest:
            flow.set_breakpoint(rest)
        descriptions = [str(point) for point in flow.breakpoints]
        lines = [f"{number:>4} {text}" for number, text in enumerate(descriptions, 1)]
        return Response("\n".join(lines) or "no breakpoints", descriptions)

    def _clear(self, rest: str) -> Response:
        flow = self._running("clear")
        if rest and not rest.isdecimal():
            raise click.UsageError("usage: clear [NUMBER]")
        if rest:
            flow.remove_breakpoint(int(rest))
        else:
            while flow.breakpoints:
                flow.remove_breakpoint(1)
        return self._break("")

    def _edit(self, rest: str) -> Response:
        flow = self._running("edit")
        if not rest:
            raise click.UsageError("usage: edit VALUE")
        flow.edit(rest)
        return self._state("")

    def _event(self, rest: str) -> Response:
        flow = self._running("event")
        name, _, text = rest.partition(" ")
        if not name:
            raise click.UsageError("usage: event NAME [VALUE]")
        flow.send_event(name, text.strip())
        return Response(f"sent {name}", {"sent": name})

    def _running(self, verb: str) -> LiveRun:
        if not isinstance(self._flow, LiveRun):
            raise click.UsageError(f"{verb!r} needs a running flow, but this is a recording")
        return self._flow

    # --- saving to files ---

    def _save(self, rest: str) -> Response:
        if not rest:
            raise click.UsageError("usage: save FILE")
        check_writable(rest, "save")
        self._flow.recording().save(rest)
        return Response(f"saved as {rest}", {"saved": rest})

    def _case(self, rest: str) -> Response:
        words = shlex.split(rest)
        if not words:
            raise click.UsageError("usage: case FILE [NAME]")
        name = add_case(words[0], self._flow.recording(), " ".join(words[1:]) or None)
        return Response(f"added {name!r} to {words[0]}", {"case": name})


def stop_response(stop: Stop) -> Response:
    """Return the response to a command that moves the flow."""
    if stop.status == "done":
        return Response(json_line(stop.result), stop.data())
    return Response(stop.text(), stop.data())


def add_case(path: str, recording: Recording, name: str | None) -> str:
    """Append a run to a JSON file of cases, which is made if it does not exist. Returns the name of
    the case.

    Raises CaseFileError, OutputRejected and `RecordingError`.
    """
    cases = _read(path)
    taken = {case.get("name") for case in cases if isinstance(case, dict)}
    if name is not None and name in taken:
        raise CaseFileError(f"test cases {path!r}", f"a case named {name!r} already exists")
    case = recording.test_case(name)
    base_name = case["name"]
    number = 1
    while case["name"] in taken:
        number += 1
        case["name"] = f"{base_name} {number}"
    if "input" in case:
        case["input"] = with_marks(case["input"])
    write_file(path, exact_json([*cases, case], for_people=True) + "\n")
    return str(case["name"])


def _read(path: str) -> list[Any]:
    where = f"test cases {path!r}"
    try:
        cases = exact_value(Path(path).read_text("utf-8-sig"))
        exact_json(cases)  # rejects NaN
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        raise CaseFileError(where, f"cannot add a case to invalid JSON: {error}") from None
    if not isinstance(cases, list):
        raise CaseFileError(where, "not a list of cases")
    return cases
