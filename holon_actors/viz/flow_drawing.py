"""Draws the graph of a flow, and where the time of a run went.

A leaf of the flow is a box, a composition is a frame around its parts. If the parts do not follow
one another (parallel, race, ...), the composition forks to all parts and joins after them. A `when`
or `loop` is a decision. So every frame has a single entry and a single exit for values, however
many branches there are.

The graph has a *node* for each function and each composition of the flow, and a *leaf* is a node
without parts. A *span* describes one run of a node.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from holon_actors.flows import FlowGraph, FlowNode
from holon_actors.runtime import Span
from holon_actors.viz.drawing import Arrow, Box, Drawing, Item, Subgraph, one_line
from holon_actors.viz.node_times import NodeTime, node_times

# Each pair is a share of the whole time, and the fill of a box that took at least that share.
_HEAT = ((0.5, "#ff9966"), (0.2, "#ffcc99"), (0.05, "#fff0d9"))
_NOT_RUN = "#e6e6e6"


def draw(graph: FlowGraph, spans: Sequence[Span] | None = None) -> Drawing:
    """Return the diagram of `graph`, with the times of `spans` if they are given. The ids are
    numbered in the order of its nodes.
    """
    times = None
    if spans is not None:
        times = {time.path: time for time in node_times(spans)}
    layout = _Layout(graph, times)
    root = layout.place(graph.root)
    return Drawing(one_line(graph.root.name), root.item, tuple(layout.arrows))


class _Placed(NamedTuple):
    """The item that shows a node, and the ids of the boxes where values enter and leave it."""

    item: Item
    entry: str
    exit: str


class _Layout:
    """Places nodes from the root down, and collects the arrows on the way back."""

    def __init__(self, graph: FlowGraph, times: dict[str, NodeTime] | None) -> None:
        self.arrows: list[Arrow] = []
        self._times = times
        self._total_s = sum(time.own_s for time in (times or {}).values())
        self._ids = {node.id: f"n{number}" for number, node in enumerate(graph.nodes)}
        # The pairs of nodes in which the first passes its result to the second.
        self._chained = {(edge.source, edge.target) for edge in graph.edges}
        self._parts: defaultdict[str, list[FlowNode]] = defaultdict(list)
        for node in graph.nodes:
            if node.parent is not None:
                self._parts[node.parent].append(node)

    def place(self, node: FlowNode) -> _Placed:
        """Return the item for `node`, with its entry and exit."""
        parts = self._parts[node.id]
        if not parts:
            box = self._box(node, _leaf_lines(node), "leaf")
            return _Placed(box, box.id, box.id)
        if node.kind in ("when", "loop"):
            return self._decide(node, parts)

        placed_parts = [self.place(part) for part in parts]
        if len(parts) > 1 and not self._is_chain(parts):
            return self._fork(node, parts, placed_parts)
        for earlier, later in pairwise(placed_parts):
            self.arrows.append(Arrow(earlier.exit, later.entry))
        frame = self._frame(node, [placed.item for placed in placed_parts])
        return _Placed(frame, placed_parts[0].entry, placed_parts[-1].exit)

    def _is_chain(self, parts: list[FlowNode]) -> bool:
        return all((a.id, b.id) in self._chained for a, b in pairwise(parts))

    def _fork(self, node: FlowNode, parts: list[FlowNode], placed_parts: list[_Placed]) -> _Placed:
        """Draw parts side by side, between a point where they fork and one where they join."""
        name = self._ids[node.id]
        fork = Box(f"{name}in", shape="point")
        join = Box(f"{name}out", shape="point")
        for part, placed in zip(parts, placed_parts, strict=True):
            self.arrows.append(Arrow(fork.id, placed.entry, _label_branch(part.role)))
            self.arrows.append(Arrow(placed.exit, join.id))
        items = [fork, *(placed.item for placed in placed_parts), join]
        return _Placed(self._frame(node, items), fork.id, join.id)

    def _decide(self, node: FlowNode, parts: list[FlowNode]) -> _Placed:
        """Draw a predicate as a decision between the other parts, or between a part and the end."""
        name = self._ids[node.id]
        join = Box(f"{name}out", shape="point")
        predicate_node, *branches = parts
        predicate = self.place(predicate_node)
        items: list[Item]
        if isinstance(predicate.item, Box):
            # A predicate that is one function is drawn as the decision itself, with only its name.
            decision = self._box(predicate_node, _leaf_lines(predicate_node)[:1], "decision")
            items = [decision]
        else:
            decision = Box(f"{name}if", ("true?",), "decision")
            items = [predicate.item, decision]
            self.arrows.append(Arrow(predicate.exit, decision.id))

        after_branch = predicate.entry if node.kind == "loop" else join.id
        for branch, label in zip(branches, ("yes", "no"), strict=False):
            placed = self.place(branch)
            items.append(placed.item)
            self.arrows.append(Arrow(decision.id, placed.entry, label))
            self.arrows.append(Arrow(placed.exit, after_branch))
        if node.kind == "loop":
            self.arrows.append(Arrow(decision.id, join.id, "no"))
        return _Placed(self._frame(node, [*items, join]), predicate.entry, join.id)

    def _box(self, node: FlowNode, lines: list[str], shape: Literal["leaf", "decision"]) -> Box:
        """Return the box of a leaf. With a trace, it has the leaf's time and a colour for that."""
        name = self._ids[node.id]
        if self._times is None:
            return Box(name, tuple(lines), shape)
        if node.id not in self._times:
            return Box(name, (*lines, "not run"), shape, _NOT_RUN)
        time = self._times[node.id]
        share = time.own_s / self._total_s if self._total_s else 0.0
        fill = next((colour for least, colour in _HEAT if share >= least), "")
        return Box(name, (*lines, f"{_time_text(time)}, {share:.0%}"), shape, fill)

    def _frame(self, node: FlowNode, items: list[Item]) -> Subgraph:
        time = (self._times or {}).get(node.id)
        title = _title(node) if time is None else f"{_title(node)}: {_time_text(time)}"
        return Subgraph(self._ids[node.id], title, tuple(items))


def _label_branch(role: str) -> str:
    """Return the name in a role such as `.price`, or the number in one such as `[0]`."""
    return one_line(role[1:] if role.startswith(".") else role[1:-1])


def _time_text(time: NodeTime) -> str:
    """Return how long all runs of a node took."""
    runs = "" if time.calls == 1 else f" in {time.calls} runs"
    failed = f", {time.failed} failed" if time.failed else ""
    milliseconds = f"{1_000 * time.total_s:.3g}"
    took = f"{time.total_s:.1f} s" if float(milliseconds) >= 1_000 else f"{milliseconds} ms"
    return f"{took}{runs}{failed}"


def _leaf_lines(node: FlowNode) -> list[str]:
    return [one_line(text) for text in _leaf_texts(node)]


def _leaf_texts(node: FlowNode) -> Iterator[str]:
    yield node.name
    if node.kind == "function":
        prefix = "async " if node.is_async else ""
        yield prefix + node.signature
    elif node.details:
        yield _details(node)


def _title(node: FlowNode) -> str:
    title = node.name if node.name == node.kind else f"{node.name}: {node.kind}"
    if node.details:
        title += f" {_details(node)}"
    return one_line(title)


def _details(node: FlowNode) -> str:
    return ", ".join(f"{key}={value}" for key, value in node.details.items() if value is not None)
