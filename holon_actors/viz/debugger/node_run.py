"""The runs of the nodes of a debugged flow, and the breakpoints that stop at them.

A *node* is one part of a flow: a function, or a composition of other nodes, such as a pipe. A node
may run several times, as in a retry, and has a `NodeRun` for each time.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from holon_actors.flows import Flow
from holon_actors.flows.inputs import NO_INPUT, Args, CallArguments, without_flow
from holon_actors.typed_values.to_json import plain
from holon_actors.util.values.item_copies import snapshot
from holon_actors.util.wire_names import wire_named

Status = Literal["waiting", "running", "succeeded", "failed", "cancelled"]

NOT_STARTED: Any = object()


@wire_named("holon_actors.viz.debugger.node_run.NodeRun")
@dataclass(eq=False, slots=True, kw_only=True)
class NodeRun:
    """A run of a node, with its input and its outcome.

    The values are the flow's own objects, not copies. If a node changes its input in place, `value`
    shows the change. `RecordedRun.of(run)` has the values as they were.
    """

    number: int  # from 1, in the order in which nodes were entered
    node: str  # the name of the node
    path: str  # the node's id in `Flow.graph()`
    value: Any  # the node's input
    parent: NodeRun | None = field(default=None, repr=False)
    tags: tuple[str, ...] = field(default=(), repr=False)
    flow: Flow[Any, Any] | None = field(default=None, repr=False)  # the node as a flow
    status: Status = "waiting"
    result: Any = None
    error: BaseException | None = None
    edited: bool = False  # `value` was replaced by `Debugger.edit`
    # The input as the flow passed it on. Unlike `value`, it may be bound to several parameters.
    _given: Any = field(default=None, repr=False)
    # The errors that the parts of this node have raised.
    _raised_within: list[BaseException] = field(default_factory=list, repr=False)
    # The input when the node started, and its result when it returned, as `recorded_form` has them.
    _recorded_value: Any = field(default_factory=lambda: NOT_STARTED, repr=False)
    _recorded_result: Any = field(default=None, repr=False)

    @property
    def _runs_on(self) -> Any:
        """The input with which the node is called."""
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

    def _start(self) -> None:
        """Note the input of the node, before the node can change it."""
        self._recorded_value = recorded_form(self.value)

    def _succeed(self, result: Any) -> None:
        """Note the result of the node."""
        self.status = "succeeded"
        self.result = result
        self._recorded_result = recorded_form(result)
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
        return any(raised is error for raised in self._raised_within)

    def line(self) -> Iterator[NodeRun]:
        """Yield this run and its enclosing runs, innermost first."""
        run: NodeRun | None = self
        while run is not None:
            yield run
            run = run.parent


def recorded_form(value: Any) -> Any:
    """Return a copy of a value in JSON form, or else its `repr`."""
    # The user's serializers and `__repr__` may raise anything, which must not fail the flow.
    with suppress(Exception):
        return snapshot(plain(without_flow(value) if type(value) is Args else value))
    with suppress(Exception):
        return repr(value)
    return f"<{type(value).__name__}>"


def as_one_input(value: Any) -> Any:
    """Return arguments that were bound to several parameters as the input that stands for them: a
    dict, a tuple or a single value. Any other value is returned as it is.
    """
    if value is NO_INPUT:
        return Args()
    if type(value) is not CallArguments:
        return value
    if value.args and value.kwargs:  # no single value stands for both kinds
        return value
    if value.kwargs:
        return value.kwargs
    # A lone list, tuple or mapping would be taken for several arguments.
    if len(value.args) == 1 and not isinstance(value.args[0], list | tuple | Mapping):
        return value.args[0]
    return value.args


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
        places = []
        if self.node is not None:
            places.append(self.node)
        if self.tag is not None:
            places.append(f"tag {self.tag}")
        place = " ".join(places)
        if not self.on_error:
            return place
        return f"error in {place}" if places else "error"

    def is_at(self, run: NodeRun) -> bool:
        """Return whether the breakpoint is for this node."""
        if self.node is not None and self.node not in (run.node, run.path):
            return False
        return self.tag is None or self.tag in run.tags


class Hit(NamedTuple):
    """A breakpoint that stops the flow, and the reason to show."""

    breakpoint: Breakpoint
    reason: str


def hit_by(breakpoints: Iterable[Breakpoint], run: NodeRun) -> Hit | None:
    """Return the breakpoint that stops the flow before a node, if any."""
    candidates = [point for point in breakpoints if not point.on_error]
    return _first_hit(candidates, run, run.value)


def hit_by_error(breakpoints: Iterable[Breakpoint], run: NodeRun, error: Exception) -> Hit | None:
    """Return the breakpoint that stops the flow after an error of a node, if any."""
    candidates = [point for point in breakpoints if point.on_error]
    return _first_hit(candidates, run, error)


def _first_hit(breakpoints: list[Breakpoint], run: NodeRun, subject: Any) -> Hit | None:
    """Return the first breakpoint of a node whose condition holds for `subject`.

    A condition that raises also stops the flow. A breakpoint that never stopped would hide that.
    """
    for point in breakpoints:
        if not point.is_at(run):
            continue
        try:
            # `bool` itself may raise, as for an array.
            holds = point.when is None or bool(point.when(subject))
        except Exception as error:  # noqa: BLE001  # the condition is the user's code
            text = f"{type(error).__name__}: {error}"
            return Hit(point, f"the condition of breakpoint {point} failed: {text}")
        if holds:
            return Hit(point, f"breakpoint {point}")
    return None
