"""Parses the durations and rates in the options of flows, such as "7d" and "10/s".

`typed_values.units` knows the units. This module adds rates, and the bounds that flows need.
"""

import re
from datetime import timedelta
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import Duration as Duration  # noqa: PLC0414
from holon_actors.typed_values.setting_checks import check_finite_seconds, require
from holon_actors.typed_values.units import parse_duration, starts_with_unit

_RATE = re.compile(r"\s*(\d+)\s*/\s*(\S.*?)\s*")


class Rate(NamedTuple):
    """A limit of `starts` within `seconds`. All of these starts may come in one burst."""

    starts: int
    seconds: float

    @property
    def distance_s(self) -> float:
        """The average time between two starts."""
        return self.seconds / self.starts

    @property
    def burst_s(self) -> float:
        """How much earlier a start may come than it would if all starts were evenly spaced."""
        return self.seconds - self.distance_s


def parse_rate(rate: str) -> Rate:
    """Return the rate that a string stands for. Raises `ConfigError`."""
    match = _RATE.fullmatch(str(rate))
    starts, period = match.groups() if match else ("0", "")
    if int(starts) == 0:
        raise ConfigError(f'rate_limit({rate!r}): expected a string such as "10/s" or "3/10s"')
    if starts_with_unit(period):
        period = f"1{period}"
    return Rate(int(starts), parse_duration(period, "rate_limit"))


def is_rate(value: object) -> bool:
    """Return whether `parse_rate` accepts a value."""
    try:
        return isinstance(value, str) and parse_rate(value).seconds > 0
    except ConfigError:
        return False


def seconds_of(setting: str, duration: Duration, *, zero: bool = False) -> float:
    """Return a duration above 0, or with `zero` also of 0, in seconds. Raises `ConfigError`.

    An integer is returned as an integer, because 1 and 1.0 give a flow different fingerprints.
    Only an integer that is too large to be stored becomes a float.
    """
    if not isinstance(duration, str | timedelta):
        seconds = check_finite_seconds(setting, duration, zero=zero)
        return duration if duration < 2**64 else seconds
    if isinstance(duration, str):
        seconds = parse_duration(duration, setting)
    else:
        seconds = duration.total_seconds()
    bound = "of at least 0" if zero else "above 0"
    is_valid = seconds >= 0 if zero else seconds > 0
    require(setting, duration, is_valid, f"a duration {bound}")
    return seconds
