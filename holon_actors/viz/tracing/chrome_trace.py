"""Writes traces as a file for Perfetto (https://ui.perfetto.dev) and `chrome://tracing`.

Each actor system appears there as a process. A row of a process can only show spans that nest, so
spans that merely overlap get rows of their own.
"""

import json
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from holon_actors.telemetry.tracer import SpanRecord


def write_chrome_trace(spans: Iterable[SpanRecord], file: str | os.PathLike[str]) -> None:
    """Write spans to a file."""
    Path(file).write_text(json.dumps(chrome_trace(spans)), encoding="utf-8")


def chrome_trace(spans: Iterable[SpanRecord]) -> dict[str, Any]:
    """Return spans as the content of a file, in JSON form."""
    by_system: dict[str, list[SpanRecord]] = defaultdict(list)
    for span in spans:
        by_system[span.system].append(span)
    events: list[dict[str, Any]] = []
    for process, (system, system_spans) in enumerate(by_system.items(), start=1):
        # The phase "M" marks metadata.
        events.append({"name": "process_name", "ph": "M", "pid": process, "args": {"name": system}})
        events += (_event(span, process, row) for span, row in _rows(system_spans))
    return {"traceEvents": events, "displayTimeUnit": "ms"}


def _event(span: SpanRecord, process: int, row: int) -> dict[str, Any]:
    ids = {"trace": span.trace_id, "span": span.span_id, "parent": span.parent_id}
    error = {"error": span.error} if span.error else {}
    return {
        "name": span.name,
        "cat": span.kind,
        "ph": "X",  # an event with a duration
        "ts": span.start * 1e6,
        "dur": span.duration * 1e6,
        "pid": process,
        "tid": row,
        "args": {**span.attributes, **error, **ids},
    }


def _rows(spans: list[SpanRecord]) -> Iterator[tuple[SpanRecord, int]]:
    """Yield each span with the first row in which it is within or after every other span."""
    # For each row: the end times of its spans that are still open, outermost first.
    open_ends: list[list[float]] = []
    for span in sorted(spans, key=lambda span: (span.start, -span.end)):
        rows = (row for row, ends in enumerate(open_ends) if _fits_in_row(ends, span))
        row = next(rows, len(open_ends))
        if row == len(open_ends):
            open_ends.append([])
        open_ends[row].append(span.end)
        yield span, row


def _fits_in_row(ends: list[float], span: SpanRecord) -> bool:
    """Drop the ends that lie before a span, and return whether it nests within the others."""
    while ends and ends[-1] <= span.start:
        ends.pop()
    return not ends or span.end <= ends[-1]
