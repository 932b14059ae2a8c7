"""W3C Trace Context: what is read, what is passed on, and what begins anew."""

from __future__ import annotations

import random

import pytest

from holon_actors.trace_context import TraceContext

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


def test_a_header_is_read_and_written_unchanged() -> None:
    header = f"00-{TRACE}-{SPAN}-01"
    context = TraceContext.parse(f" {header} ", "vendor=1")
    assert context == TraceContext(TRACE, SPAN, True, "vendor=1")
    assert context.traceparent == header


def test_a_part_keeps_the_trace_and_what_vendors_say() -> None:
    above = TraceContext(TRACE, SPAN, False, "vendor=1")
    child = above.child(random.Random(1))
    assert (child.trace_id, child.sampled, child.state) == (TRACE, False, "vendor=1")
    assert child.span_id != SPAN
    assert TraceContext.parse(child.traceparent, child.state) == child


def test_a_later_version_is_read_as_far_as_it_is_known() -> None:
    assert TraceContext.parse(f"cc-{TRACE}-{SPAN}-01-more") == TraceContext(TRACE, SPAN)


@pytest.mark.parametrize(
    "header",
    [
        "",
        "\0",
        f"00-{TRACE}-{SPAN}",
        f"00-{TRACE}-{SPAN}-01-more",
        f"ff-{TRACE}-{SPAN}-01",
        f"00-{TRACE.upper()}-{SPAN}-01",
        f"00-{'0' * 32}-{SPAN}-01",
        f"00-{TRACE}-{'0' * 16}-01",
    ],
)
def test_a_malformed_header_is_dropped(header: str) -> None:
    assert TraceContext.parse(header) is None


def test_an_overlong_state_is_dropped_alone() -> None:
    context = TraceContext.parse(f"00-{TRACE}-{SPAN}-00", "x" * 513)
    assert context == TraceContext(TRACE, SPAN, False, "")


@pytest.mark.parametrize("text", ["a=1\r\nCookie: b", "a=\u00e4", "a=\0"])
def test_what_no_header_may_have_is_not_passed_on(text: str) -> None:
    header = f"00-{TRACE}-{SPAN}-01"
    context = TraceContext.parse(header, text, text)
    assert context is not None
    assert context.headers() == {"traceparent": header}


def test_too_much_baggage_loses_its_last_entries_whole() -> None:
    entries = [f"k{number}={'v' * 1_000}" for number in range(6)]
    context = TraceContext.parse(f"00-{TRACE}-{SPAN}-01", baggage=",".join(entries))
    assert context is not None
    assert context.child(random.Random(1)).baggage == ",".join(entries[:4])
