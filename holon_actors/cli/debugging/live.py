"""Runs a flow under a debugger, for the prompt of `holon debug`.

`LiveRun` translates the prompt's words into calls of a blocking `Debugger`. `RecordedFlow` in
`stops.py` offers the same moves for a recording.

A *node* is one part of the flow's graph. A *move* is a command that lets the flow go on, such as
`step`, and a `Stop` is the place where it pauses or ends.
"""

import json
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from typing import Any, Self

import click

from holon_actors.blocking import Debugger
from holon_actors.cli.debugging.stops import Stop
from holon_actors.cli.errors import FlowTimedOut
from holon_actors.cli.input.run_input import input_of
from holon_actors.flows import Flow, coerce_input
from holon_actors.typed_values.units import parse_size
from holon_actors.viz import Breakpoint, DebugState, RecordedRun, Recording

_MAX_INPUT = parse_size("64MB")
_END_S = 3.0  # how long the exit waits for a cancelled flow
_CONDITION = re.compile(r"\s(?:if|when)\s+")


class LiveRun:
    """A debugger and its breakpoints. Moves raise FlowTimedOut after `timeout_s`."""

    moves = ("step", "into", "out", "resume", "to", "pause", "restart")

    def __init__(self, flow: Flow[Any, Any], value: Any, timeout_s: float | None) -> None:
        self.flow = flow
        self._value = value
        self._timeout_s = timeout_s
        self._debugger = Debugger(flow, timeout=timeout_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        # A function that blocks cannot be cancelled, and `stop` would wait for it. So `stop` gets a
        # thread and a time limit, and such a function ends with the process.
        ending = threading.Thread(target=self._debugger.stop, name="debugger stop", daemon=True)
        ending.start()
        ending.join(_END_S)

    # --- inspection ---

    @property
    def names(self) -> list[str]:
        """The names of all nodes, for completion."""
        return sorted({node.name for node in self.flow.graph().nodes})

    @property
    def runs(self) -> tuple[RecordedRun, ...]:
        """The history so far."""
        return tuple(map(RecordedRun.of, self._debugger.history))

    @property
    def error(self) -> BaseException | None:
        """The error of a flow that has failed."""
        state = self._debugger.state
        return state.error if state.status == "failed" else None

    def look(self) -> Stop:
        """Return where the flow is."""
        return self._stop(self._debugger.state)

    def recording(self) -> Recording:
        """Return the run as data. Raises `StillRunning`."""
        return self._debugger.recording()

    # --- running ---

    def start(self) -> Stop:
        """Run to the first node."""
        return self._go(self._restart)

    def move(self, verb: str, node: str) -> Stop:
        """Go on in one of the ways that `moves` names. `node` is for "to"."""
        debugger = self._debugger
        ways: dict[str, Callable[[], DebugState]] = {
            "step": debugger.step,
            "into": debugger.step_into,
            "out": debugger.step_out,
            "resume": debugger.resume,
            "to": lambda: debugger.run_to(node),
            "pause": debugger.pause,
            "restart": self._restart,
        }
        return self._go(ways[verb])

    def run_out(self) -> Stop:
        """Run to the end, whatever the breakpoints."""
        for point in self._debugger.breakpoints:
            self._debugger.remove_breakpoint(point)
        stop = self.look()
        while stop.status == "paused":
            stop = self.move("resume", "")
        return stop

    def _restart(self) -> DebugState:
        self._debugger.cancel()
        value = self._value
        # Nodes may modify the input, so each run gets a copy. A value that cannot be copied, such
        # as a lock, is passed as it is.
        with suppress(TypeError, RecursionError):
            value = deepcopy(value)
        return self._debugger.run(value, stop_first=True)

    def _go(self, way: Callable[[], DebugState]) -> Stop:
        """Make a move, and return where the flow has stopped. Raises FlowTimedOut."""
        try:
            return self._stop(way())
        except TimeoutError as error:
            assert self._timeout_s is not None
            raise FlowTimedOut(f"flow {self.flow.meta.name!r}", self._timeout_s) from error

    def _stop(self, state: DebugState) -> Stop:
        result = self._debugger.result if state.status == "done" else None
        return Stop.of(state, result)

    # --- breakpoints and edits ---

    def edit(self, text: str) -> None:
        """Replace the value that is about to enter the node, by the rules of `--input`."""
        frames = self._debugger.state.frames
        node = frames[-1].flow if frames else None
        if node is None:
            self._debugger.edit(None)  # raises NotPaused
            return
        value = input_of(node, [text], _MAX_INPUT, None, as_json=False)
        self._debugger.edit(coerce_input(node, value))

    def send_event(self, name: str, text: str) -> None:
        """Send an event whose value is the JSON in `text`, or else the text itself."""
        try:
            value = json.loads(text or "null")
        except ValueError:
            value = text
        self._debugger.send_event(name, value)

    def set_breakpoint(self, text: str) -> Breakpoint:
        """Set the breakpoint that `NODE`, `tag TAG` or `error [NODE]` describe, with `if CONDITION`
        behind it.
        """
        where, *conditions = _CONDITION.split(text, maxsplit=1)
        condition = conditions[0] if conditions else ""
        match where.split():
            case ["error"]:
                place: dict[str, Any] = {"on_error": True, "node": None}
            case ["error", node]:
                place = {"on_error": True, "node": node}
            case ["tag", tag]:
                place = {"tag": tag}
            case [node]:
                place = {"node": node}
            case _:
                raise click.UsageError("usage: break NODE, break tag TAG or break error [NODE]")
        if condition:
            variable = "error" if "on_error" in place else "value"
            place["when"] = _condition(condition, variable)
        return self._debugger.set_breakpoint(**place)

    @property
    def breakpoints(self) -> tuple[Breakpoint, ...]:
        """All breakpoints."""
        return self._debugger.breakpoints

    def remove_breakpoint(self, number: int) -> None:
        """Remove a breakpoint by its number in the list, from 1."""
        breakpoints = self._debugger.breakpoints
        if not 1 <= number <= len(breakpoints):
            raise click.UsageError(f"there is no breakpoint {number}")
        self._debugger.remove_breakpoint(breakpoints[number - 1])


def _condition(text: str, name: str) -> Callable[[Any], object]:
    """Return a Python expression of `value` or `error` as a function."""
    try:
        code = compile(text, "<condition>", "eval")
    except SyntaxError as error:
        raise click.UsageError(f"the condition {text!r} is not valid Python: {error.msg}") from None
    return lambda value: eval(code, {name: value})  # noqa: S307  # the user typed this condition
