"""Sums up the spans of a trace per node of the flow, to show where the time went.

A *node* is a function within the flow, or a composition whose *parts* are other nodes. Its *path*
identifies it, and a *span* is one run of it. A node's *own time* is the time in which none of its
parts was running. Parts that overlap count once, so own times never exceed the elapsed time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from holon_actors.runtime import Span


@dataclass(frozen=True, kw_only=True)
class NodeTime:
    """The summed times of all runs of one node."""

    path: str
    label: str
    depth: int
    calls: int
    failed: int
    total_s: float
    own_s: float


def node_times(spans: Sequence[Span]) -> list[NodeTime]:
    """Return one `NodeTime` per node: parents before their parts, siblings in the order of their
    first runs.
    """
    groups: defaultdict[str, list[Span]] = defaultdict(list)
    for span in sorted(spans, key=lambda span: span.id):
        groups[span.path].append(span)
    own_s = _own_times(spans)
    parents = _parent_paths(spans)
    times = []
    for path, depth in _in_tree_order(groups, parents):
        runs = groups[path]
        time = NodeTime(
            path=path,
            label=_label(path, parents.get(path)),
            depth=depth,
            calls=len(runs),
            failed=sum(span.status == "failed" for span in runs),
            total_s=sum(span.duration for span in runs),
            own_s=sum(own_s[span.id] for span in runs),
        )
        times.append(time)
    return times


def _own_times(spans: Iterable[Span]) -> dict[int, float]:
    """Return the own time of each span, by its id."""
    inside: defaultdict[int, list[tuple[float, float]]] = defaultdict(list)
    for span in spans:
        if span.parent is not None:
            inside[span.parent].append((span.start, span.start + span.duration))
    return {span.id: max(span.duration - _covered(inside[span.id]), 0.0) for span in spans}


def _covered(intervals: list[tuple[float, float]]) -> float:
    """Return the time that is covered by at least one interval."""
    covered = 0.0
    reached = float("-inf")  # the latest end of the intervals so far
    for start, end in sorted(intervals):
        covered += max(end - max(start, reached), 0.0)
        reached = max(reached, end)
    return covered


def _parent_paths(spans: Iterable[Span]) -> dict[str, str]:
    """Return the path of each node's parent, by the node's own path."""
    paths = {span.id: span.path for span in spans}
    return {
        span.path: paths[span.parent]
        for span in spans
        if span.parent is not None and span.parent in paths
    }


def _in_tree_order(paths: Iterable[str], parents: dict[str, str]) -> Iterator[tuple[str, int]]:
    """Yield all paths with their depth, parents first."""
    parts: defaultdict[str | None, list[str]] = defaultdict(list)
    for path in paths:
        parts[parents.get(path)].append(path)

    waiting = [(path, 0) for path in reversed(parts[None])]
    while waiting:
        path, depth = waiting.pop()
        yield path, depth
        waiting.extend((part, depth + 1) for part in reversed(parts[path]))


def _label(path: str, parent: str | None) -> str:
    """Return the part of `path` that its parent does not have, such as `[1] slug` for
    `[1]/slug`.
    """
    suffix = path if parent is None else path.removeprefix(parent)
    return suffix.replace("/", " ", 1).strip()
