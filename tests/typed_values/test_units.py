from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.errors import ConfigError
from holon_actors.typed_values.units import parse_duration, parse_size


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1", 1),
        ("512MB", 512_000_000),
        ("1GiB", 2**30),
        ("1.5 kib", 1536),
        (" 2 TB ", 2 * 10**12),
        ("512 MiB", 512 * 2**20),
        ("1.5g", 1_500_000_000),
        ("64k", 64_000),
        ("2Gi", 2**31),
        ("7 bytes", 7),
        ("7b", 7),
        (4096, 4096),
        ("9007199254740993", 9007199254740993),
    ],
)
def test_sizes_are_read_as_people_write_them(text: Any, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("5s", 5),
        ("250ms", 0.25),
        ("2m", 120),
        ("1h", 3600),
        ("1.5", 1.5),
        (3, 3),
        (0.5, 0.5),
        ("10us", 1e-5),
        ("10 μs", 1e-5),
        ("2 min", 120),
        ("90 seconds", 90),
        ("1 day", 86_400),
        ("1h30m", 5400),
        ("1h 30m 5.5s", 5405.5),
        ("1 h 30 min", 5400),
        ("PT5S", 5),
        ("PT0.25S", 0.25),
        ("PT0,25S", 0.25),
        ("P1DT2H", 93_600),
        ("P2W", 1_209_600),
    ],
)
def test_durations_are_read_as_people_write_them(text: Any, seconds: float) -> None:
    assert parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text",
    [
        *("12XB", "", "MB", "-1MB", "1e3", "1 2MB", "0", "0.1b", 0, -5, True, 1.5, None, "9" * 40),
        *("1,5GB", "1,000", "1GB 500MB"),
    ],
)
def test_other_text_is_rejected_as_a_size(text: Any) -> None:
    with pytest.raises(ConfigError, match="memory"):
        parse_size(text, "memory")


@pytest.mark.parametrize(
    "text",
    [
        *("5 parsecs", "", "s", "-1s", -1, True, None, float("nan"), float("inf")),
        *("1h30", "30m1h", "1h1h", "1.5h30m", "1 month", "P", "PT", "P1DT", "1" * 60 + "!"),
    ],
)
def test_other_text_is_rejected_as_a_duration(text: Any) -> None:
    with pytest.raises(ConfigError, match="timeout"):
        parse_duration(text, "timeout")


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("1,500", "decimals or thousands"),
        ("1:30", "colon is ambiguous"),
        ("P1M", "months have no fixed length"),
        ("P5S", "seconds follow a T"),
    ],
)
def test_text_with_two_meanings_is_refused_with_both(text: str, hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        parse_duration(text, "timeout")


@given(st.text())
def test_any_text_is_a_size_or_a_config_error(text: str) -> None:
    try:
        assert parse_size(text) >= 1
    except ConfigError as error:
        assert repr(text) in str(error)  # noqa: PT017
