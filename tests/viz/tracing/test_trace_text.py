"""Traces as text."""

from __future__ import annotations

from holon_actors.telemetry.tracer import SpanRecord
from holon_actors.viz.tracing.trace_text import trace_text


def span(trace: str, number: str, parent: str, start: float, end: float, **more: str) -> SpanRecord:
    return SpanRecord(
        trace, number, parent, f"part {number}", "message", "shop", start, end, **more
    )


def test_each_trace_is_a_tree_with_the_time_of_its_parts() -> None:
    spans = [
        span("a", "2", "1", 10.0, 10.5),
        span("a", "3", "1", 10.5, 11.0, error="ValueError: no\nstock"),
        span("a", "1", "", 10.0, 11.0),
        span("b", "4", "elsewhere", 12.0, 12.0),
    ]
    half = 16 * "█"
    assert trace_text(spans).splitlines() == [
        f"part 1 (shop)    1000.00 ms  {2 * half}",
        f"  part 2 (shop)   500.00 ms  {half}█{15 * '·'}",
        f"  part 3 (shop)   500.00 ms  {16 * '·'}{half}  ValueError: no stock",
        "",
        f"part 4 (shop)  0.00 ms  █{31 * '·'}",
    ]


def test_no_spans_are_no_text() -> None:
    assert trace_text([]) == ""
