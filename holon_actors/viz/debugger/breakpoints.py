"""Breakpoints: which nodes of a flow stop the debugger.

Pure but for the conditions, which are code of the user. A condition that fails stops the flow, and
the reason for the stop has its error: a breakpoint that never stops would hide the mistake.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from holon_actors.util.wire_names import wire_named
from holon_actors.viz.debugger.node_run import NodeRun

__all__ = ["Breakpoint", "hit_by", "hit_by_error"]


@wire_named("holon_actors.viz.debugger.breakpoints.Breakpoint")
@dataclass(frozen=True, eq=False, kw_only=True)
class Breakpoint:
    """Pauses a flow before a node, or after an error.

    `node` is the name of a node or its id in `Flow.graph()`, and None for any; `tag` is one of the
    node's tags.
    """

    node: str | None = None
    tag: str | None = None
    on_error: bool = False
    when: Callable[[Any], object] | None = None
    once: bool = False  # removed by the next stop at any breakpoint, and by the end of the run

    def __str__(self) -> str:
        where = [] if self.node is None else [self.node]
        where += [] if self.tag is None else [f"tag {self.tag}"]
        if self.on_error:
            where.insert(0, "error in" if where else "error")
        return " ".join(where)

    def is_at(self, run: NodeRun) -> bool:
        """Return whether the breakpoint is for this node."""
        if self.node is not None and self.node not in (run.node, run.path):
            return False
        return self.tag is None or self.tag in run.tags


def hit_by(breakpoints: Iterable[Breakpoint], run: NodeRun) -> tuple[Breakpoint, str] | None:
    """Return the breakpoint that stops the flow before a node, and the reason to show."""
    return _first((each for each in breakpoints if not each.on_error), run, run.value)


def hit_by_error(
    breakpoints: Iterable[Breakpoint], run: NodeRun, error: Exception
) -> tuple[Breakpoint, str] | None:
    """Return the breakpoint that stops the flow after an error of a node, and the reason."""
    return _first((each for each in breakpoints if each.on_error), run, error)


def _first(
    breakpoints: Iterable[Breakpoint], run: NodeRun, subject: Any
) -> tuple[Breakpoint, str] | None:
    for each in breakpoints:
        if not each.is_at(run):
            continue
        if each.when is None:
            return each, f"breakpoint {each}"
        try:
            holds = bool(each.when(subject))  # that of an array raises
        except Exception as error:  # noqa: BLE001  # the user's own code
            text = f"{type(error).__name__}: {error}"
            return each, f"the condition of breakpoint {each} failed: {text}"
        if holds:
            return each, f"breakpoint {each}"
    return None
