"""A run of a node of a debugged flow, as kept in the history."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from holon_actors.flows import Flow
from holon_actors.flows.inputs import NO_INPUT, Args, CallArguments
from holon_actors.util.wire_names import wire_named

__all__ = ["NodeRun", "Status", "as_one_input"]

Status = Literal["waiting", "running", "succeeded", "failed", "cancelled"]


@wire_named("holon_actors.viz.debugger.node_run.NodeRun")
@dataclass(eq=False, slots=True, kw_only=True)
class NodeRun:
    """A run of a node, with its input and its outcome.

    The values are the flow's own objects, not copies. If a node changes its input in place, `value`
    shows the change.
    """

    number: int  # from 1, in the order in which nodes were entered
    node: str  # the name of the node
    path: str  # the node's id in `Flow.graph()`
    value: Any
    parent: NodeRun | None = field(default=None, repr=False)
    tags: tuple[str, ...] = field(default=(), repr=False)
    flow: Flow[Any, Any] | None = field(default=None, repr=False)  # that of the node
    status: Status = "waiting"
    result: Any = None
    error: BaseException | None = None
    edited: bool = False  # `value` was replaced by `Debugger.edit`
    _given: Any = field(default=None, repr=False)  # as the flow passed it on, maybe as arguments
    _raised_within: list[BaseException] = field(default_factory=list, repr=False)

    @property
    def _runs_on(self) -> Any:
        """The value for the node itself."""
        return self.value if self.edited else self._given

    @property
    def is_leaf(self) -> bool:
        """True if the node has no parts."""
        return self.flow is None or not self.flow.body.parts

    @property
    def has_ended(self) -> bool:
        """True once the node has returned or raised."""
        return self.status not in ("waiting", "running")

    @property
    def depth(self) -> int:
        """The number of enclosing nodes."""
        return sum(1 for _ in self.line()) - 1

    def _succeed(self, result: Any) -> None:
        """Note the result of the node."""
        self.status, self.result = "succeeded", result
        self._raised_within.clear()

    def _fail(self, error: BaseException) -> None:
        """Note the error that the node raises."""
        self.status = "failed" if isinstance(error, Exception) else "cancelled"
        self.error = error
        self._raised_within.clear()
        if self.parent is not None:
            self.parent._raised_within.append(error)

    def _passes_on(self, error: BaseException) -> bool:
        """Return whether one of the node's parts has raised `error`, which the node passes on."""
        return any(each is error for each in self._raised_within)

    def line(self) -> Iterator[NodeRun]:
        """Yield this run and its enclosing runs, innermost first."""
        run: NodeRun | None = self
        while run is not None:
            yield run
            run = run.parent


def as_one_input(value: Any) -> Any:
    """Return arguments that were bound to several parameters as the input that stands for them: a
    dict, a tuple or a single value. Any other value is returned as it is.
    """
    if value is NO_INPUT:
        return Args()
    if type(value) is not CallArguments or (value.args and value.kwargs):
        return value
    if value.kwargs:
        return value.kwargs
    alone = len(value.args) == 1 and not isinstance(value.args[0], list | tuple | Mapping)
    return value.args[0] if alone else value.args
