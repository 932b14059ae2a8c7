"""JSON values that keep what plain Python values lose: all digits of a number, and bytes.

Bytes are written as base64 text. So that a reader can tell them from other text, the first
character of such a string is written as an escape: `"\\u0061Gk="` instead of `"aGk="`. For other
programs both are the same text. A reader that needs the bytes calls `mark_bytes` before it parses
the JSON. `InputTypes.fit` then replaces marked texts and `JsonFloat`s as the types of a flow need
it.

A *marked text* is base64 with `MARK` in front of it.
"""

import base64
import json
import math
import re
from decimal import Decimal
from typing import Any

# These are halves of surrogate pairs. UTF-8 cannot encode them, so no real text starts with them.
MARK = "\udcff\udcfe"
_MARK_IN_JSON = r"\udcff\udcfe"

# Matches a whole JSON string of base64 whose first character is written as an escape. The groups
# are the code of that character in hex, and the rest of the string.
_ESCAPED = re.compile(
    r'(?<!\\)"\\u00(2[bf]|3\d|[46][1-9a-f]|[57][\da])([A-Za-z0-9+/]{3}(?:[A-Za-z0-9+/]{4})*|'
    r'(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}=|[A-Za-z0-9+/]==))"'
)
# `json.dumps` would round a `JsonFloat`. So `exact_json` passes its digits as a string with this
# prefix, and then removes the prefix and the quotes from the JSON.
_DIGITS = "\udcfd"
_DIGITS_IN_JSON = re.compile(r'"\\udcfd([^"]*)"')
_MARKED = re.compile(f"(?:{MARK}|{re.escape(_MARK_IN_JSON)})(.)")


class ContentError(ValueError):
    """The content is not in the format that it should have."""


def finite_float(text: str) -> float:
    """Return the number in a string. Raises `ContentError` if no float is as large."""
    number = float(text)
    if math.isinf(number):
        raise ContentError(f"the number {text:.40} is too large")
    return number


class JsonFloat(float):
    """A number whose JSON text is not the one that Python would write for the float."""

    __slots__ = ("text",)
    text: str


def read_float(text: str) -> float:
    """Return the number, as a `JsonFloat` if the float alone would lose digits of it."""
    plain = float(text)
    if repr(plain) == text:
        return plain
    number = JsonFloat(plain)
    number.text = text
    return number


class BytesText(str):
    """The base64 text of bytes."""

    __slots__ = ()


def bytes_text(data: bytes | bytearray | memoryview) -> BytesText:
    """Return the base64 text of `data`."""
    return BytesText(base64.b64encode(data).decode())


def bytes_of(text: str) -> bytes:
    """Return the bytes of a marked text."""
    return base64.b64decode(text[len(MARK) :])


def mark_bytes(json_text: str) -> str:
    """Put `MARK` in front of the texts that were written for bytes."""
    if r'"\u00' not in json_text:
        return json_text
    return _ESCAPED.sub(_marked_text, json_text)


def _marked_text(match: re.Match[str]) -> str:
    first_code, rest = match.groups()
    return f'"{_MARK_IN_JSON}{chr(int(first_code, 16))}{rest}"'


def with_marks(value: Any) -> Any:
    """Return a JSON value in which each `BytesText` starts with `MARK`, for `escape_bytes`."""
    if type(value) is BytesText:
        return MARK + value if value else ""
    if type(value) is dict:
        return {with_marks(key): with_marks(item) for key, item in value.items()}
    return [with_marks(item) for item in value] if type(value) is list else value


def with_bytes_texts(value: Any) -> Any:
    """Return a JSON value with a `BytesText` for each marked text, the inverse of `with_marks`."""
    if type(value) is dict:
        return {with_bytes_texts(key): with_bytes_texts(item) for key, item in value.items()}
    if type(value) is list:
        return [with_bytes_texts(item) for item in value]
    is_marked = type(value) is str and value.startswith(MARK)
    return BytesText(value[len(MARK) :]) if is_marked else value


def escape_bytes(json_text: str) -> str:
    """Replace each `MARK` in JSON text: the character behind it is written as an escape."""
    if MARK not in json_text and _MARK_IN_JSON not in json_text:
        return json_text
    return _MARKED.sub(lambda match: f"\\u{ord(match[1]):04x}", json_text)


def without_marks(value: Any) -> Any:
    """Return a JSON value with plain floats and texts. Raises `ContentError`."""
    kind = type(value)
    if kind is dict:
        return {without_marks(key): without_marks(item) for key, item in value.items()}
    if kind is list:
        return [without_marks(item) for item in value]
    if kind is JsonFloat:
        return finite_float(value.text)
    return value[len(MARK) :] if kind is str and value.startswith(MARK) else value


def exact_json(value: Any, *, for_people: bool = False) -> str:
    """Return JSON text from which a reader gets all digits and bytes that are in `value`."""
    indent = 2 if for_people else None
    text = json.dumps(_with_digits(value), allow_nan=False, indent=indent, ensure_ascii=not indent)
    text = text.encode("utf-8", "backslashreplace").decode()  # This writes the marks as escapes.
    return escape_bytes(_DIGITS_IN_JSON.sub(r"\1", text))


def exact_value(json_text: str) -> Any:
    """Return the value of JSON text with all its digits and bytes, the inverse of `exact_json`.
    Raises ValueError.
    """
    return json.loads(mark_bytes(json_text), parse_float=read_float)


def is_exact(value: Any) -> bool:
    """Return whether `without_marks` would take digits or bytes from the value."""
    kind = type(value)
    if kind is dict:
        return any(map(is_exact, value)) or any(map(is_exact, value.values()))
    if kind is list:
        return any(map(is_exact, value))
    return kind is JsonFloat or (kind is str and value.startswith(MARK))


def _with_digits(value: Any) -> Any:
    """Replace each `JsonFloat` by a string that `exact_json` turns back into a number."""
    if type(value) is dict:
        return {key: _with_digits(item) for key, item in value.items()}
    if type(value) is list:
        return [_with_digits(item) for item in value]
    return f"{_DIGITS}{Decimal(value.text)}" if type(value) is JsonFloat else value
