"""Rates such as "10/s"."""

from __future__ import annotations

import re
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.typed_values.units import parse_duration, starts_with_unit

__all__ = ["Rate", "is_rate", "parse_rate"]

_RATE = re.compile(r"\s*(\d+)\s*/\s*(\S.*?)\s*")


class Rate(NamedTuple):
    """So many starts are allowed in so many seconds, also in one burst."""

    starts: int
    seconds: float

    @property
    def distance_s(self) -> float:
        """The average time between two starts."""
        return self.seconds / self.starts

    @property
    def burst_s(self) -> float:
        """By how much a start may be ahead of its time at an even pace."""
        return self.seconds - self.distance_s


def parse_rate(rate: str) -> Rate:
    """Return the rate that a string stands for. Raises `ConfigError`."""
    found = _RATE.fullmatch(str(rate))
    if found is None or not int(found[1]):
        raise ConfigError(f'rate_limit({rate!r}): expected a string such as "10/s" or "3/10s"')
    period = f"1{found[2]}" if starts_with_unit(found[2]) else found[2]
    return Rate(int(found[1]), parse_duration(period, "rate_limit"))


def is_rate(value: object) -> bool:
    """Return whether `parse_rate` accepts a value."""
    try:
        return isinstance(value, str) and parse_rate(value).seconds > 0
    except ConfigError:
        return False
