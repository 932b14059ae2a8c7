"""Traces as text: what caused what, and when each part ran."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from holon_actors.runtime import Span
from holon_actors.telemetry.tracer import SpanRecord

WIDTH = 32
RAN, IDLE = "█", "·"


def waterfall(spans: Sequence[Span], width: int = WIDTH) -> dict[str, str]:
    """Return a line for each node's path. It stands for the whole run, and has blocks where the
    node ran. A run is shown even if it was shorter than a block.
    """
    end = max((span.start + span.duration for span in spans), default=0.0)
    begin = min((span.start for span in spans), default=0.0)
    scale = width / (end - begin) if end > begin else 0.0
    lines: dict[str, list[str]] = {}
    for span in spans:
        line = lines.setdefault(span.path, [IDLE] * width)
        first = min(int((span.start - begin) * scale), width - 1)
        last = min(int((span.start + span.duration - begin) * scale), width - 1)
        line[first : last + 1] = [RAN] * (last + 1 - first)
    return {path: "".join(line) for path, line in lines.items()}


def trace_text(spans: Iterable[SpanRecord]) -> str:
    """Return each trace as a tree, in the order in which they started, with the milliseconds of
    each span and a line that shows when it ran.
    """
    traces: defaultdict[str, list[SpanRecord]] = defaultdict(list)
    for span in sorted(spans, key=lambda span: span.start):
        traces[span.trace_id].append(span)
    return "\n".join(line for found in traces.values() for line in [*_lines(found), ""])


def _lines(spans: list[SpanRecord]) -> Iterator[str]:
    begin, end = spans[0].start, max(span.end for span in spans)
    rows = [(depth, span, f"{span.duration * 1000:.2f}") for depth, span in _tree(spans)]
    labels = ["  " * depth + _label(span) for depth, span, _ in rows]
    label_width, time_width = max(map(len, labels)), max(len(time) for *_, time in rows)
    for label, (_, span, time) in zip(labels, rows, strict=True):
        bar = _bar(span.start - begin, span.end - begin, end - begin)
        failed = f"  {' '.join(span.error.split())}" if span.error else ""
        yield f"{label:<{label_width}}  {time:>{time_width}} ms  {bar}{failed}"


def _tree(spans: list[SpanRecord]) -> Iterator[tuple[int, SpanRecord]]:
    """Yield parents before what is below them. A span whose parent is elsewhere is at the top."""
    known = {span.span_id for span in spans}
    below: defaultdict[str, list[SpanRecord]] = defaultdict(list)
    for span in spans:
        below[span.parent_id if span.parent_id in known else ""].append(span)
    pending = [(0, span) for span in reversed(below[""])]
    while pending:
        depth, span = pending.pop()
        yield depth, span
        pending += ((depth + 1, child) for child in reversed(below[span.span_id]))


def _label(span: SpanRecord) -> str:
    return f"{' '.join(span.name.split())} ({span.system})"


def _bar(start_s: float, end_s: float, whole_s: float) -> str:
    scale = WIDTH / whole_s if whole_s > 0 else 0.0
    first, last = (min(int(at * scale), WIDTH - 1) for at in (start_s, end_s))
    return IDLE * first + RAN * (last + 1 - first) + IDLE * (WIDTH - 1 - last)
