"""Draws the graph of a flow, and where the time of a run went.

A leaf of the flow is a box, a composition is a frame around its parts. If the parts do not follow
one another (parallel, race, ...), the composition forks to all parts and joins after them. A `when`
or `loop` is a decision. So every frame has a single entry and a single exit for values, however
many branches there are.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import TypeAlias

from holon_actors.flows import FlowGraph, FlowNode
from holon_actors.runtime import Span
from holon_actors.viz.drawing import Arrow, Box, Drawing, Item, Subgraph, one_line
from holon_actors.viz.node_times import NodeTime, node_times

# The fill of a box that took at least this share of the time.
_HEAT = ((0.5, "#ff9966"), (0.2, "#ffcc99"), (0.05, "#fff0d9"))
_NOT_RUN = "#e6e6e6"


def draw(graph: FlowGraph, spans: Sequence[Span] | None = None) -> Drawing:
    """Return the diagram of `graph`, with the times of `spans` if they are given. The ids are
    numbered in the order of its nodes.
    """
    times = None if spans is None else {each.path: each for each in node_times(spans)}
    artist = _Artist(graph, times)
    item, _ends = artist.place(graph.root)
    return Drawing(one_line(graph.root.name), item, tuple(artist.arrows))


# The box where values enter an item, and the box where they leave.
Ends: TypeAlias = tuple[str, str]


class _Artist:
    """Places nodes from the root down, and collects the arrows on the way back."""

    def __init__(self, graph: FlowGraph, times: dict[str, NodeTime] | None) -> None:
        self.arrows: list[Arrow] = []
        self._times = times
        self._all_s = sum(each.own_s for each in (times or {}).values())
        self._ids = {node.id: f"n{number}" for number, node in enumerate(graph.nodes)}
        self._chained = {(edge.source, edge.target) for edge in graph.edges}
        self._parts: defaultdict[str, list[FlowNode]] = defaultdict(list)
        for node in graph.nodes:
            if node.parent is not None:
                self._parts[node.parent].append(node)

    def place(self, node: FlowNode) -> tuple[Item, Ends]:
        """Return the item for `node`, and its ends."""
        name = self._ids[node.id]
        parts = self._parts[node.id]
        if not parts:
            return self._leaf(node, _leaf_lines(node)), (name, name)
        if node.kind in ("when", "loop"):
            return self._decide(node, parts)

        placed = [self.place(part) for part in parts]
        items = [item for item, _ends in placed]
        ends = [ends for _item, ends in placed]
        if len(parts) > 1 and not self._is_chain(parts):
            return self._fork(node, parts, items, ends)
        for (_, leaves), (enters, _) in pairwise(ends):
            self.arrows.append(Arrow(leaves, enters))
        return self._frame(node, items), (ends[0][0], ends[-1][1])

    def _is_chain(self, parts: list[FlowNode]) -> bool:
        return all((a.id, b.id) in self._chained for a, b in pairwise(parts))

    def _fork(
        self, node: FlowNode, parts: list[FlowNode], items: list[Item], ends: list[Ends]
    ) -> tuple[Item, Ends]:
        name = self._ids[node.id]
        fork, join = Box(f"{name}in", shape="point"), Box(f"{name}out", shape="point")
        for part, (enters, leaves) in zip(parts, ends, strict=True):
            self.arrows.append(Arrow(fork.id, enters, one_line(part.role.strip(".[]"))))
            self.arrows.append(Arrow(leaves, join.id))
        return self._frame(node, [fork, *items, join]), (fork.id, join.id)

    def _decide(self, node: FlowNode, parts: list[FlowNode]) -> tuple[Item, Ends]:
        """Draw a predicate as a decision between the other parts, or between a part and the end."""
        name = self._ids[node.id]
        join = Box(f"{name}out", shape="point")
        predicate, (enters, asked) = self.place(parts[0])
        items = [predicate]
        if isinstance(predicate, Box):
            items = [self._leaf(parts[0], _leaf_lines(parts[0])[:1], "decision")]
        else:
            items.append(Box(f"{name}if", ("true?",), "decision"))
            self.arrows.append(Arrow(asked, f"{name}if"))
            asked = f"{name}if"
        for part, reply in zip(parts[1:], ("yes", "no"), strict=False):
            item, (begins, ends) = self.place(part)
            items.append(item)
            self.arrows.append(Arrow(asked, begins, reply))
            self.arrows.append(Arrow(ends, enters if node.kind == "loop" else join.id))
        if node.kind == "loop":
            self.arrows.append(Arrow(asked, join.id, "no"))
        return self._frame(node, [*items, join]), (enters, join.id)

    def _leaf(self, node: FlowNode, lines: list[str], shape: str = "leaf") -> Box:
        if self._times is None:
            found, fill = [], ""
        elif node.id not in self._times:
            found, fill = ["not run"], _NOT_RUN
        else:
            time = self._times[node.id]
            share = time.own_s / self._all_s if self._all_s else 0.0
            found = [f"{_time_text(time)}, {share:.0%}"]
            fill = next((colour for least, colour in _HEAT if share >= least), "")
        return Box(
            self._ids[node.id],
            (*lines, *found),
            "decision" if shape == "decision" else "leaf",
            fill,
        )

    def _frame(self, node: FlowNode, items: list[Item]) -> Subgraph:
        time = (self._times or {}).get(node.id)
        title = _title(node) if time is None else f"{_title(node)}: {_time_text(time)}"
        return Subgraph(self._ids[node.id], title, tuple(items))


def _time_text(time: NodeTime) -> str:
    """Return how long all runs of a node took."""
    runs = "" if time.calls == 1 else f" in {time.calls} runs"
    failed = f", {time.failed} failed" if time.failed else ""
    return f"{1_000 * time.total_s:.3g} ms{runs}{failed}"


def _leaf_lines(node: FlowNode) -> list[str]:
    return [one_line(text) for text in _leaf_texts(node)]


def _leaf_texts(node: FlowNode) -> Iterator[str]:
    yield node.name
    if node.kind == "function":
        yield f"async {node.signature}" if node.is_async else node.signature
    elif node.details:
        yield _details(node)


def _title(node: FlowNode) -> str:
    name = node.name if node.name == node.kind else f"{node.name}: {node.kind}"
    return one_line(f"{name} {_details(node)}" if node.details else name)


def _details(node: FlowNode) -> str:
    return ", ".join(f"{key}={value}" for key, value in node.details.items() if value is not None)
