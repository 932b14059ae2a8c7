"""Traces as text: what caused what, and when each part ran.

A *span* describes one piece of work. A `Span` is one run of a node (a part of a flow) within
one execution. A `SpanRecord` belongs to a *trace*, which may cross actors and hosts.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from holon_actors.runtime import Span
from holon_actors.telemetry.tracer import SpanRecord

WIDTH = 32
RAN = "█"
IDLE = "·"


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
    lines: list[str] = []
    for trace in traces.values():
        lines += [*_lines(trace), ""]
    return "\n".join(lines)


def _lines(spans: list[SpanRecord]) -> Iterator[str]:
    """Yield a line for each span of one trace. The spans are sorted by their start."""
    start = spans[0].start
    end = max(span.end for span in spans)
    tree = list(_tree(spans))
    labels = ["  " * depth + _label(span) for depth, span in tree]
    times = [f"{span.duration * 1000:.2f}" for _, span in tree]
    label_width = max(map(len, labels))
    time_width = max(map(len, times))
    for (_, span), label, time in zip(tree, labels, times, strict=True):
        bar = _bar(span.start - start, span.end - start, end - start)
        error = f"  {' '.join(span.error.split())}" if span.error else ""
        yield f"{label:<{label_width}}  {time:>{time_width}} ms  {bar}{error}"


def _tree(spans: list[SpanRecord]) -> Iterator[tuple[int, SpanRecord]]:
    """Yield each span with its depth, parents first. One whose parent is missing is at the top."""
    span_ids = {span.span_id for span in spans}
    children: defaultdict[str, list[SpanRecord]] = defaultdict(list)
    for span in spans:
        parent_id = span.parent_id if span.parent_id in span_ids else ""
        children[parent_id].append(span)
    pending = [(0, span) for span in reversed(children[""])]
    while pending:
        depth, span = pending.pop()
        yield depth, span
        pending += ((depth + 1, child) for child in reversed(children[span.span_id]))


def _label(span: SpanRecord) -> str:
    return f"{' '.join(span.name.split())} ({span.system})"


def _bar(start_s: float, end_s: float, trace_s: float) -> str:
    """Return a line of `WIDTH` characters for a whole trace, with blocks where one span ran."""
    scale = WIDTH / trace_s if trace_s > 0 else 0.0
    first = min(int(start_s * scale), WIDTH - 1)
    last = min(int(end_s * scale), WIDTH - 1)
    return IDLE * first + RAN * (last + 1 - first) + IDLE * (WIDTH - 1 - last)
