"""The delays before retries, reconnects and restarts."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.util.backoff import GROWTHS, backoff_s, jittered_backoff_s


@given(st.integers(1, 100_000), st.floats(0, 1e6), st.floats(0, 1e6), st.sampled_from(GROWTHS))
def test_a_delay_is_never_negative_nor_longer_than_its_limit(failures, first_s, max_s, growth):
    assert 0 <= backoff_s(failures, first_s, max_s, growth) <= max_s


@pytest.mark.slow
@given(st.integers(1, 2000), st.sampled_from(GROWTHS))
def test_delays_never_get_shorter(failures, growth):
    assert backoff_s(failures, 0.1, 60, growth) <= backoff_s(failures + 1, 0.1, 60, growth)


@pytest.mark.parametrize(
    ("growth", "delays"),
    [("constant", [1, 1, 1, 1]), ("linear", [1, 2, 3, 4]), ("exponential", [1, 2, 4, 5])],
)
def test_a_delay_grows_as_its_name_says(growth, delays):
    assert [backoff_s(failures, 1, 5, growth) for failures in (1, 2, 3, 4)] == delays


def test_no_delay_stays_none_after_any_number_of_failures():
    assert backoff_s(100_000, 0.0, 30.0) == 0


@pytest.mark.parametrize(
    ("failures", "longest"), [(1, 0.5), (2, 1.0), (3, 2.0), (5, 8.0), (6, 10.0), (100_000, 10.0)]
)
def test_jitter_takes_off_up_to_half_of_a_delay(failures, longest):
    rng = Random(1)
    delays = [jittered_backoff_s(failures, 0.5, 10.0, rng) for _ in range(100)]
    assert longest / 2 <= min(delays) < max(delays) <= longest
