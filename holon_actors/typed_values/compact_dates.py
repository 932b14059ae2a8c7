"""Reads dates without separators, such as "20240301", as ISO 8601 does.

pydantic takes a text of digits for seconds (or milliseconds) since 1970. This module puts a
function in front of each date in a pydantic schema. The function adds the separators to a text that
can be a date. It refuses a number that can be a date, because the number may also mean seconds; all
other numbers stay seconds.

A text of four to eight other digits is refused, too. As seconds it would be a moment before 1974,
and files have it for years ("2024"), for other orders of day and month ("01032024"), and for the
days that spreadsheets count ("45352").

A `timedelta` is also read from the spellings that options of commands take, such as "1h30m".
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.typed_values.units import parse_duration
from holon_actors.util.core_schemas import with_parts

_DATE = re.compile(
    r"(\d{4})(\d\d)(\d\d)(?:T?(\d\d)(\d\d)(\d\d)?(\.\d+)?(Z|[+-]\d\d(?::?\d\d)?)?)?", re.ASCII
)
_TIME = re.compile(r"(\d\d)(\d\d)(\d\d)?", re.ASCII)
_FEW_DIGITS = re.compile(r"\d{4,8}(?:\.\d+)?", re.ASCII)
_YEARS = range(1900, 2200)  # of dates that are saved as numbers
_SPREADSHEET_START = datetime(1899, 12, 30)  # day 0
_SPREADSHEET_DAYS = 20_000, 80_000  # from 1954 to 2119
_MILLISECONDS_FROM = 2e10  # pydantic takes larger numbers for milliseconds


def with_compact_dates(schema: Any) -> Any:
    """Return a pydantic core schema that also reads compact dates. It is `schema` itself if there
    are no dates in it.
    """
    reader = _READERS.get(schema["type"])
    if reader is None:
        return with_parts(schema, with_compact_dates)
    function = {"type": "no-info", "function": reader}
    return {"type": "function-before", "function": function, "schema": schema}


def _read_date(value: Any, *, whole_days: bool) -> Any:
    if type(value) is str:
        date = _spelled(value)
        if date is None and _FEW_DIGITS.fullmatch(value):
            raise _ambiguous(float(value), _spreadsheet_date(float(value)), whole_days)
        return date or value
    if type(value) in (int, float) and 0 < value < 1e14 and value == value // 1:
        date = _spelled(str(int(value)))
        if date is not None and int(date[:4]) in _YEARS:
            raise _ambiguous(int(value), date, whole_days)
    return value


def _spelled(text: str) -> str | None:
    """Return a compact date with its separators, or None if `text` is none."""
    found = _DATE.fullmatch(text)
    if found is None:
        return None
    year, month, day, hour, minute, second, fraction, zone = found.groups()
    if len(text) == 12 and int(year) not in _YEARS:
        return None  # milliseconds since 1970, until 2001
    try:
        datetime(
            int(year), int(month), int(day), int(hour or 0), int(minute or 0), int(second or 0)
        )
    except ValueError:
        return None
    if hour is None:
        return f"{year}-{month}-{day}"
    clock = f"{hour}:{minute}:{second or '00'}{fraction or ''}"
    return f"{year}-{month}-{day}T{clock}{zone or ''}"


def _spreadsheet_date(days: float) -> str:
    """Return the date that a spreadsheet saves as this number, or the form of a date."""
    first, last = _SPREADSHEET_DAYS
    if not first <= days < last:
        return "YYYY-MM-DD"
    moment = _SPREADSHEET_START + timedelta(seconds=round(days * 86_400))
    return f"{moment:%Y-%m-%d}" if days.is_integer() else f"{moment:%Y-%m-%dT%H:%M:%S}"


def _ambiguous(number: float, date: str, whole_days: bool) -> Exception:
    from pydantic_core import PydanticCustomError  # noqa: PLC0415

    unit, seconds = "seconds", number
    if number > _MILLISECONDS_FROM:
        unit, seconds = "milliseconds", number / 1000
    moment = datetime.fromtimestamp(seconds, UTC)
    since_1970 = f"{moment:%Y-%m-%d}" if whole_days else f"{moment:%Y-%m-%dT%H:%M:%SZ}"
    reason = f'ambiguous, a date or {unit} since 1970: write "{date}" or "{since_1970}"'
    return PydanticCustomError("ambiguous_date", "{reason}", {"reason": reason})


def _read_time(value: Any) -> Any:
    found = _TIME.fullmatch(value) if type(value) is str else None
    return ":".join(part for part in found.groups() if part) if found else value


def _read_duration(value: Any) -> Any:
    if type(value) is not str:
        return value
    try:
        return f"PT{parse_duration(value):.6f}S"  # a text, so that `timedelta | str` stays one
    except ConfigError:
        return value  # pydantic may know it, or refuses it


_READERS: dict[str, Callable[[Any], Any]] = {
    "date": partial(_read_date, whole_days=True),
    "datetime": partial(_read_date, whole_days=False),
    "time": _read_time,
    "timedelta": _read_duration,
}
