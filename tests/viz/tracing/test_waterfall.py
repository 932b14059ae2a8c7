"""When each node ran, as text."""

from __future__ import annotations

from holon_actors.runtime import Span
from holon_actors.viz.tracing.trace_text import waterfall


def span(number: int, path: str, start: float, duration: float) -> Span:
    return Span(number, None, path, path, start, duration, "succeeded")


def test_blocks_stand_where_a_node_ran() -> None:
    spans = [span(0, "all", 1.0, 8.0), span(1, "part", 1.0, 1.9), span(2, "part", 7.0, 2.0)]
    assert waterfall(spans, 8) == {"all": "████████", "part": "██····██"}


def test_a_run_that_took_no_time_is_shown_too() -> None:
    assert waterfall([span(0, "a", 0.0, 0.0)], 3) == {"a": "█··"}
    assert waterfall([span(0, "a", 0.0, 9.0), span(1, "b", 9.0, 0.0)], 3) == {
        "a": "███",
        "b": "··█",
    }
    assert waterfall([]) == {}
