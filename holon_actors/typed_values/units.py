"""Parses sizes and durations: "512MB", "1.5 GiB", "250ms", "1h30m", "PT5S".

Python code passes plain numbers (bytes, seconds); files and command lines pass text. Decimal
prefixes are powers of 1000, binary ones (`KiB`, `MiB`, ...) powers of 1024; the "B" may be left
out. Text that could mean two things ("1,500", "1:30", "1h30", "3M", "P1M") and any other text
raises a `ConfigError` that quotes it and says what was expected. A guess could set a wrong limit.
"""

import itertools
import math
import re
from datetime import timedelta

from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import check_finite_seconds, invalid_setting

_NUMBER = r"(\d{1,18}(?:\.\d{1,9})?|\.\d{1,9})"
_QUANTITY = re.compile(rf"\s*{_NUMBER}\s*([A-Za-zµμ]*)\s*")
_PART = re.compile(rf"\s*{_NUMBER}\s*([A-Za-zµμ]+)")
_PARTS = re.compile(rf"(?:{_PART.pattern})+\s*")
_ISO_DURATION = re.compile(
    r"P(?:(\d{1,9})W)?(?:(\d{1,9})D)?"
    r"(?:T(?=\d)(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,18}(?:[.,]\d{1,9})?)S)?)?",
    re.IGNORECASE,
)

_BYTES = {
    **dict.fromkeys(("", "b", "byte", "bytes"), 1),
    **{
        prefix + ending: 1000**power
        for power, prefix in enumerate("kmgtp", start=1)
        for ending in ("", "b")
    },
    **{
        prefix + ending: 1024**power
        for power, prefix in enumerate("kmgtp", start=1)
        for ending in ("i", "ib")
    },
}

_SECONDS = {
    "": 1.0,
    "ns": 1e-9,
    **dict.fromkeys(("us", "µs", "μs"), 1e-6),  # the micro sign, and the Greek letter
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), 1e-3),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("week", "weeks"), 604_800.0),
}

_SIZES = 'a size such as "512MB" or "1GiB"'
_TIMES = 'a duration such as "5s", "250ms" or "1h30m"'


def parse_size(size: str | int, what: str = "size") -> int:
    """Return a size in bytes, from a number of bytes or a string such as "512MB", "1 GiB" and
    "1.5g". Case does not matter.

    Raises `ConfigError` for any other value, or for less than one byte; `what` is the setting that
    the error names.
    """
    if isinstance(size, str):
        match = _QUANTITY.fullmatch(size)
        if match is None:
            raise _rejected(size, what, _SIZES)
        number, unit = match.groups()
        factor = _BYTES.get(unit.lower())
        if factor is None:
            raise _rejected(size, what, _SIZES)
        # Integers are not converted to floats, which are exact only up to 2**53.
        count = int(number) * factor if "." not in number else int(float(number) * factor)
    elif isinstance(size, bool) or not isinstance(size, int):
        raise ConfigError(
            f'{what}={size!r}: expected bytes as an integer, or a string such as "512MB"'
        )
    else:
        count = size
    if count < 1:
        raise ConfigError(f"{what}={size!r}: expected at least 1 byte")
    return count


def to_seconds(setting: str, duration: float | str | timedelta) -> float:
    """Return a string or a `timedelta` in seconds, and anything else unchanged, for a setting that
    has its own range of numbers, such as one that includes infinity. Raises `ConfigError`.
    """
    return parse_duration(duration, setting) if isinstance(duration, str | timedelta) else duration


def parse_duration(duration: str | float | timedelta, what: str = "duration") -> float:
    """Return a duration in seconds, from a number of seconds, a `timedelta`, or a string such as
    "5s", "250ms", "2 min", "1h30m" and the "PT5S" of ISO 8601.

    Raises `ConfigError` for any other value, or for less than zero; `what` is the setting that the
    error names.
    """
    if isinstance(duration, str):
        return _seconds(duration, what)
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise ConfigError(f'{what}={duration!r}: expected seconds, or a string such as "250ms"')
    return check_finite_seconds(what, duration, zero=True)


def starts_with_unit(text: str) -> bool:
    """Return whether a string is a duration without its first number, as the "min" in "10/min"."""
    match = _PART.match(f"1{text}")
    if match is None:
        return False
    number, unit = match.groups()
    return number == "1" and unit.lower() in _SECONDS


def _seconds(text: str, setting: str) -> float:
    if _QUANTITY.fullmatch(text):
        parts = _QUANTITY.findall(text)
    elif _PARTS.fullmatch(text):
        parts = _PART.findall(text)
    else:
        iso = _ISO_DURATION.fullmatch(text.strip())
        if iso is None or not any(iso.groups()):
            raise _rejected(text, setting, _TIMES)
        return _sum(list(zip(iso.groups("0"), ("week", "day", "h", "min", "s"), strict=True)))

    if [unit for _, unit in parts] == ["M"]:
        advice = 'write "m" for minutes, or days such as "30d"'
        raise ConfigError(f'{setting}={text!r}: "M" could mean minutes or months; {advice}')
    # An unknown unit has the size 0. Only the last part may have a fraction.
    sizes = [_SECONDS.get(unit.lower(), 0.0) for _, unit in parts]
    from_large_to_small = all(one > other for one, other in itertools.pairwise(sizes))
    has_early_fraction = any("." in number for number, _ in parts[:-1])
    if not sizes[-1] or not from_large_to_small or has_early_fraction:
        raise _rejected(text, setting, _TIMES)
    return _sum(parts)


def _sum(parts: list[tuple[str, str]]) -> float:
    return math.fsum(
        float(number.replace(",", ".")) * _SECONDS[unit.lower()] for number, unit in parts
    )


def _rejected(text: str, setting: str, expected: str) -> ConfigError:
    hint = ""
    if "," in text:
        hint = "; a comma is ambiguous (decimals or thousands): write 1.5 or 1500"
    elif expected is _TIMES and re.search(r"\d:\d", text):
        hint = "; a colon is ambiguous (h:mm or m:ss)"
    elif expected is _TIMES and re.match(r"\s*P\d", text, re.IGNORECASE):
        hint = "; hours, minutes and seconds follow a T, and months have no fixed length"
    return invalid_setting(setting, text, expected + hint)
