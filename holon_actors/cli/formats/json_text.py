"""Parses JSON, JSON Lines and TOML, and makes numbers for all formats.

With `exact`, numbers keep all their digits, and base64 strings that stand for bytes are marked.
`InputTypes.fit` later converts both to the types that a flow takes, such as `Decimal` or `bytes`.
In all functions, `where` names the source of the text for errors.
"""

import json
import math
import tomllib
from collections.abc import Callable
from datetime import date, time
from typing import Any, NoReturn

from holon_actors.cli.errors import InputRejected
from holon_actors.typed_values.json_values import mark_bytes, read_float

# What people and other programs write that is not JSON, and the hint for each.
_HINTS = {
    ("//", "/*", "#"): "JSON has no comments",
    ("'", "\u2018", "\u2019", "\u201c", "\u201d"): 'strings need "straight double quotes"',
    ("True", "False", "None"): "write true, false or null",
    ("```",): "remove the lines with ```",
}


def parse_json(text: str, where: str, *, exact: bool = False) -> Any:
    """Return the value of JSON text. Raises InputRejected that names `where`, line and column."""
    text = mark_bytes(text) if exact else text
    return _parse(text, where, _decoder(exact=exact), line=None)


def parse_json_lines(text: str, where: str, *, exact: bool = False) -> list[Any]:
    """Return the values of JSON Lines: one JSON value on each line. Blank lines are skipped.

    Raises InputRejected that names `where`, line and column.
    """
    text = mark_bytes(text) if exact else text
    if "\n" not in text:
        text = text.replace("\r", "\n")
    decoder = _decoder(exact=exact)
    return [
        _parse(line, where, decoder, line=number)
        # Split at "\n" only, as other line breaks, such as U+2028, may be inside JSON strings.
        # Files that were concatenated may have a byte-order mark at the start of a line.
        for number, line in enumerate(text.replace("\n\ufeff", "\n").split("\n"), start=1)
        if line.strip()
    ]


def number_reader(*, exact: bool) -> Callable[[str], float]:
    """Return a function that makes a number of its text. It raises ValueError for infinities, NaN
    and numbers that are too large for a float.
    """
    read = read_float if exact else float

    def parse(text: str) -> float:
        number = read(text)
        if math.isfinite(number):
            return number
        is_constant = text.strip("+-.").lower() in ("inf", "nan")
        problem = "not a number" if is_constant else "too large"
        raise ValueError(f"{_shortened(text)} is {problem}")

    return parse


def _decoder(*, exact: bool) -> json.JSONDecoder:
    return json.JSONDecoder(parse_float=number_reader(exact=exact), parse_constant=_reject_constant)


def _parse(text: str, where: str, decoder: json.JSONDecoder, line: int | None) -> Any:
    """Parse one JSON value. `line` is its number in JSON Lines, or None for a whole document."""
    format_name = "JSON" if line is None else "JSON Lines"
    if not text.strip():
        raise InputRejected(where, f"not {format_name}: empty")
    try:
        return decoder.decode(text)
    except json.JSONDecodeError as error:
        place = f"line {line or error.lineno} column {error.colno}"
        has_several_values = line is None and error.lineno > 1 and error.msg == "Extra data"
        hint = (
            "; for one value per line, use the format jsonl"
            if has_several_values
            else _hint(text, error.pos)
        )
        raise InputRejected(where, f"not {format_name}: {error.msg} at {place}{hint}") from error
    except ValueError as error:
        location = "" if line is None else f" at line {line}"
        raise InputRejected(where, f"not {format_name}: {error}{location}") from error


def _hint(text: str, place: int) -> str:
    """Return what to write instead of the text at `place`, or nothing if it is not known."""
    excerpt = text[place : place + 10]
    if excerpt[:1] in ("]", "}") and text[:place].rstrip().endswith(","):
        return "; remove the trailing comma"
    return next((f"; {hint}" for starts, hint in _HINTS.items() if excerpt.startswith(starts)), "")


def _shortened(text: str) -> str:
    return text if len(text) <= 40 else f"{text[:20]}...{text[-17:]}"


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON number")


def parse_toml(text: str, where: str, *, exact: bool = False) -> Any:
    """Return the tables of TOML text. Raises InputRejected that names `where`, line and column."""
    if "\n" not in text:
        text = text.replace("\r", "\n")
    try:
        return _plain(tomllib.loads(text, parse_float=number_reader(exact=exact)))
    except ValueError as error:
        raise InputRejected(where, f"not TOML: {error}") from error


def _plain(value: Any) -> Any:
    """Return a TOML value with its dates and times as ISO strings."""
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_plain(item) for item in value]
    return value.isoformat() if isinstance(value, date | time) else value
