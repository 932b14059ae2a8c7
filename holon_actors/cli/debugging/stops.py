"""Where a debugged flow stands, and how to move through a recording.

A `Stop` is a position in a running or a recorded flow. A *run* is one execution of one node.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from holon_actors.cli.output.reporting import shortened
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.viz import DebugState, Playback, RecordedRun, Recording
from holon_actors.viz.debugger.errors import NoSuchNode

_WIDTH = 100


@dataclass(frozen=True, kw_only=True)
class Stop:
    """Where a flow stands. `status` is that of `DebugState`."""

    status: str
    reason: str = ""
    stack: tuple[RecordedRun, ...] = ()  # outermost first; its last run is the current one
    error: str | None = None
    result: Any = None  # set once the flow is done

    @classmethod
    def of(cls, state: DebugState, result: Any = None) -> Stop:
        """Return the place that a debugger is at."""
        error = state.error
        return cls(
            status=state.status,
            reason=state.reason,
            stack=tuple(map(RecordedRun.of, state.frames)),
            error=None if error is None else f"{type(error).__name__}: {error}",
            result=result,
        )

    @property
    def current(self) -> RecordedRun | None:
        """The run that the flow has stopped at."""
        return self.stack[-1] if self.stack else None

    def data(self) -> dict[str, Any]:
        """Return the place as one JSON object."""
        fields: dict[str, Any] = {"status": self.status}
        if self.current is not None:
            fields |= {
                "node": self.current.node,
                "path": self.current.path,
                "value": self.current.value,
                "reason": self.reason,
                "stack": [run.node for run in self.stack],
            }
        if self.error is not None:
            fields["error"] = self.error
        if self.status == "done":
            fields["result"] = self.result
        return fields

    def text(self) -> str:
        """Return the place as a line."""
        if self.current is None:
            return self.status if self.error is None else f"{self.status}: {visible(self.error)}"
        reason = f" ({visible(self.reason)})" if self.reason else ""
        detail = self.error if self.error is not None else json_line(self.current.value)
        return f"{visible(self.current.node)}{reason}: {shortened(visible(detail), _WIDTH)}"


def run_line(run: RecordedRun, depth: int) -> str:
    """Return a line of a history or a stack."""
    outcome = {"succeeded": json_line(run.result), "failed": run.error or ""}.get(run.status)
    arrow = run.status if outcome is None else f"-> {outcome}"
    value = shortened(json_line(run.value), _WIDTH // 2)
    edited = " (edited)" if run.edited else ""
    return visible(
        f"{run.number:>4} {'  ' * depth}{run.node} {value}{edited} {shortened(arrow, _WIDTH // 2)}"
    )


class RecordedFlow:
    """A place in a recording. Nothing runs."""

    moves = ("step", "into", "out", "resume", "to", "back", "restart")

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._playback = Playback(recording)

    @property
    def names(self) -> list[str]:
        """The names of all nodes, for completion."""
        return sorted({run.node for run in self.runs})

    @property
    def runs(self) -> tuple[RecordedRun, ...]:
        """All runs of nodes."""
        return self._recording.runs

    def look(self) -> Stop:
        """Return the current place."""
        if self._playback.current is None:
            status = "done" if self._recording.error is None else "failed"
            return Stop(status=status, error=self._recording.error, result=self._recording.result)
        return Stop(status="paused", reason="recorded", stack=self._playback.stack)

    def recording(self) -> Recording:
        """Return the recording."""
        return self._recording

    def move(self, verb: str, node: str) -> Stop:
        """Go to another place. `node` is for "to"."""
        if verb == "restart":
            self._playback = Playback(self._recording)
            return self.look()
        if node and all(node not in (run.node, run.path) for run in self.runs):
            raise NoSuchNode("recorded node", node, self.names)
        ways: dict[str, Callable[[], object]] = {
            "step": self._playback.step,
            "into": self._playback.step_into,
            "out": self._playback.step_out,
            "resume": self._playback.run_to,
            "to": lambda: self._playback.run_to(node),
            "back": self._playback.back,
        }
        ways[verb]()
        return self.look()
