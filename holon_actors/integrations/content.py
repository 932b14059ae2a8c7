"""The formats of inputs and results: JSON, msgpack and plain bytes."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

import msgpack

from holon_actors.typed_values.json_values import mark_bytes, read_float
from holon_actors.typed_values.served_values import served_json, with_bytes

__all__ = ["BYTES", "JSON", "MSGPACK", "ContentError", "Format", "plain_json"]


class ContentError(ValueError):
    """The content is not in the format that it should have."""


@dataclass(frozen=True, slots=True)
class Format:
    """A format. `read` keeps all digits of numbers, and the marks of bytes, if `exact` is true."""

    content_type: str
    read: Callable[[bytes, bool], Any]
    write: Callable[[Any], bytes]


def _read_json(body: bytes, exact: bool) -> Any:
    try:
        text = body.decode()
        value = (_EXACT if exact else _PLAIN).decode(text)
        if b"\\u" in body:  # half a surrogate pair is no text, and nothing could store it
            json.dumps(value, ensure_ascii=False).encode()
            if exact and (marked := mark_bytes(text)) != text:
                value = _EXACT.decode(marked)
        return value
    except UnicodeDecodeError as error:
        raise ContentError(f"the content is not UTF-8 at byte {error.start}") from None
    except UnicodeEncodeError:
        raise ContentError("the content contains an unpaired surrogate") from None
    except RecursionError:
        raise ContentError("the content is nested too deeply") from None
    except ValueError as error:
        raise ContentError(f"the content is not JSON: {error}") from None


def _refuse(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_PLAIN = json.JSONDecoder(parse_constant=_refuse)
_EXACT = json.JSONDecoder(parse_constant=_refuse, parse_float=read_float)


def _read_msgpack(body: bytes, exact: bool) -> Any:
    try:
        return msgpack.unpackb(body, strict_map_key=False, timestamp=3)
    except Exception as error:  # noqa: BLE001  # it raises errors of many kinds
        raise ContentError(f"the content is not msgpack: {error!r}") from None


def _write_json(value: Any) -> bytes:
    # Half a surrogate pair, as in names of files, becomes its escape in JSON.
    return served_json(value).encode("utf-8", "backslashreplace")


def _write_msgpack(value: Any) -> bytes:
    # Integers of more than 64 bits become text.
    packed: bytes = msgpack.packb(with_bytes(value), default=str, unicode_errors="replace")
    return packed


def _write_bytes(value: Any) -> bytes:
    if isinstance(value, str):
        return value.encode("utf-8", "replace")
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"a result of type {type(value).__name__} is neither bytes nor a string")
    return bytes(value)


def plain_json(text: str) -> Any:
    """Return the value of JSON text. Raises ValueError."""
    return _PLAIN.decode(text)


JSON = Format("application/json", _read_json, _write_json)
MSGPACK = Format("application/msgpack", _read_msgpack, _write_msgpack)
BYTES = Format("application/octet-stream", lambda body, _: body, _write_bytes)
