"""Where a debugged flow is, as users see it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

from holon_actors.util.wire_names import wire_named
from holon_actors.viz.debugger.node_run import NodeRun

__all__ = ["DebugState"]


@wire_named("holon_actors.viz.debugger.state.DebugState")
@dataclass(frozen=True, kw_only=True)
class DebugState:
    """The state of a debugger. Fields other than `status` and `error` apply only to a paused
    flow.
    """

    status: Literal["new", "running", "paused", "done", "failed"]
    node: str | None = None  # the name of the node that the flow has stopped at
    path: str | None = None  # its id in `Flow.graph()`
    value: Any = None  # what is about to enter the node, or has entered it if it failed
    reason: str = ""  # why the flow has stopped: "breakpoint slug", "step", "start"
    error: BaseException | None = None  # of the node, or of the whole flow if it failed
    frames: tuple[NodeRun, ...] = ()  # the runs around the node and its own, outermost first

    @property
    def stack(self) -> tuple[str, ...]:
        """The names of the enclosing nodes and the current node, outermost first."""
        return tuple(run.node for run in self.frames)
