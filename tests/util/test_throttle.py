"""The limit on how often something is reported."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from holon_actors.util.throttle import Throttle

GAPS = st.lists(st.floats(0, 3, allow_nan=False), max_size=80)


def test_ten_events_pass_in_a_second_and_the_rest_are_counted() -> None:
    throttle = Throttle(10)
    admitted = [throttle.admit(0.5) for _ in range(25)]
    assert admitted == [True] * 10 + [False] * 15
    assert throttle.admit(1.5)
    assert throttle.drain() == 15
    assert throttle.admit(1.5)
    assert throttle.drain() == 0


def test_a_longer_window_begins_with_its_first_event() -> None:
    throttle = Throttle(1, 10.0)
    times = (0.0, 0.1, 5.0, 9.9, 12.0, 21.9, 22.0)
    assert [now for now in times if throttle.admit(now)] == [0.0, 12.0, 22.0]


def test_a_clock_that_starts_at_zero_is_limited_like_any_other() -> None:
    throttle = Throttle(10)
    assert [throttle.admit(0.0) for _ in range(12)].count(True) == 10


@given(GAPS)
def test_events_admitted_and_events_left_out_add_up(gaps: list[float]) -> None:
    throttle, now, admitted, left_out = Throttle(10), 0.0, 0, 0
    for gap in gaps:
        now += gap
        if throttle.admit(now):
            admitted += 1
            left_out += throttle.drain()
    assert admitted + left_out + throttle.drain() == len(gaps)
