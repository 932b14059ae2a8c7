"""The durations that combinators accept: seconds, a string such as "7d", or a `timedelta`."""

from __future__ import annotations

from datetime import timedelta

from holon_actors.typed_values.setting_checks import check_finite_seconds, require
from holon_actors.typed_values.units import parse_duration

__all__ = ["Duration", "seconds_of"]

Duration = float | str | timedelta


def seconds_of(setting: str, duration: Duration, *, zero: bool = False) -> float:
    """Return a duration above 0, or with `zero` also of 0, in seconds. Raises `ConfigError`.

    An integer stays one, as the fingerprint of a flow distinguishes 1 from 1.0, unless it
    is too large to be stored.
    """
    if not isinstance(duration, str | timedelta):
        seconds = check_finite_seconds(setting, duration, zero=zero)
        return duration if duration < 2**64 else seconds
    if isinstance(duration, str):
        seconds = parse_duration(duration, setting)
    else:
        seconds = duration.total_seconds()
    bound = "of at least 0" if zero else "above 0"
    require(setting, duration, seconds >= 0 if zero else seconds > 0, f"a duration {bound}")
    return seconds
