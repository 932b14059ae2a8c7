"""The unread records of a trace."""

from __future__ import annotations

import pytest

from holon_actors.actors.admin._trace_buffer import (
    _CAPACITY,
    _PER_SECOND,
    LEASE_S,
    TraceBuffer,
)
from holon_actors.actors.admin.messages import TraceRecord

RECORD = TraceRecord(0.0, "-", "/user/a", "tell", "1", "handled", 0.1)


@pytest.mark.parametrize(
    ("path", "inside", "outside"),
    [
        ("/user/a", ["/user/a", "/user/a/b"], ["/user/ab", "/user", "/"]),
        ("/user/a/", ["/user/a"], ["/user/b"]),
        ("/", ["/user", "/system/admin"], []),
    ],
)
def test_it_covers_an_actor_and_all_below(path, inside, outside):
    trace_buffer = TraceBuffer(1, path, 0.0)
    assert all(trace_buffer.covers(each) for each in inside)
    assert not any(trace_buffer.covers(each) for each in outside)


def test_records_are_read_once_with_their_age():
    trace_buffer = TraceBuffer(1, "/", 0.0)
    assert trace_buffer.admits(1.0)
    trace_buffer.put(RECORD, 1.0)
    batch = trace_buffer.read(3.0, 7)
    assert [(record.age_s, record.message) for record in batch.records] == [(2.0, "1")]
    assert (batch.dropped, batch.actors) == (0, 7)
    assert trace_buffer.read(3.0, 7).records == []


def test_too_many_in_a_second_are_counted_and_the_next_second_begins_anew():
    trace_buffer = TraceBuffer(1, "/", 0.0)
    admitted = sum(trace_buffer.admits(0.5) for _ in range(_PER_SECOND + 10))
    assert admitted == _PER_SECOND
    assert trace_buffer.admits(1.5)
    assert trace_buffer.read(2.0, 0).dropped == 10
    assert trace_buffer.read(2.0, 0).dropped == 0


def test_without_a_reader_the_room_is_bounded():
    trace_buffer = TraceBuffer(1, "/", 0.0)
    for second in range(10):
        for _ in range(_PER_SECOND):
            if trace_buffer.admits(float(second)):
                trace_buffer.put(RECORD, 0.0)
    assert len(trace_buffer.read(10.0, 0).records) == _CAPACITY


def test_a_feed_that_nobody_reads_is_over():
    trace_buffer = TraceBuffer(1, "/", 0.0)
    assert not trace_buffer.is_over(LEASE_S)
    trace_buffer.read(LEASE_S, 0)
    assert not trace_buffer.is_over(2 * LEASE_S)
    assert trace_buffer.is_over(2 * LEASE_S + 0.1)
