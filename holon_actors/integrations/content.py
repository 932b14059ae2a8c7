"""Reads inputs and writes results in the formats that HTTP and the consumers share.

A `Format` is JSON, msgpack or plain bytes. Content that cannot be read raises `ContentError`, whose
message is fit for the sender.

A `ResultEncoder` turns a flow's result into JSON values, by the flow's return type. JSON has no
bytes, so a string that was written for bytes is *marked* with a prefix when it is read: see
`typed_values.json_values`.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

import msgpack
from pydantic_core import from_json

from holon_actors.typed_values.files import FileResponse
from holon_actors.typed_values.json_values import ContentError, finite_float, mark_bytes, read_float
from holon_actors.typed_values.responses import Response
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.typed_values.served_values import with_bytes

__all__ = ["BYTES", "JSON", "MSGPACK", "UNTYPED", "ContentError", "Format", "plain_json"]


@dataclass(frozen=True, slots=True)
class Format:
    """How to read and write one content type.

    `read(content, exact)` returns the value. If `exact` is true, numbers keep all their digits, and
    strings that stand for bytes keep their marks.
    """

    content_type: str
    read: Callable[[bytes, bool], Any]
    write: Callable[[ResultEncoder, Any], bytes]


def _read_json(body: bytes, exact: bool) -> Any:
    """Parse a JSON body. Raises `ContentError`. `Format` explains `exact`."""
    if not exact and not _may_overflow(body):
        try:
            return from_json(body, allow_inf_nan=False)
        except ValueError:  # The slower reader below accepts more, and has better messages.
            pass
    try:
        text = body.decode(json.detect_encoding(body))
        decoder = _EXACT if exact else _PLAIN
        value = decoder.decode(text)
        if "\\u" in text:
            # Encoding raises for half a surrogate pair, which no store could hold.
            json.dumps(value, ensure_ascii=False).encode()
            marked = mark_bytes(text) if exact else text
            if marked != text:
                value = _EXACT.decode(marked)
        return value
    except UnicodeDecodeError as error:
        raise ContentError(f"the content is not UTF-8 at byte {error.start}") from None
    except UnicodeEncodeError:
        raise ContentError("the content contains an unpaired surrogate") from None
    except RecursionError:
        raise ContentError("the content is nested too deeply") from None
    except ContentError:
        raise
    except ValueError as error:
        raise ContentError(f"the content is not JSON: {error}") from None


def _may_overflow(text: bytes) -> bool:
    """Return whether JSON text may have a number that is too large for a float.

    Such a number has an exponent of three digits, or hundreds of digits. All digits are first
    turned into zeros, so that `1E+999` becomes `0e000`, and two plain searches find both cases.
    That is several times as fast as a regular expression.
    """
    with_zeros = text.translate(_SHAPES, b"+")
    return b"0e000" in with_zeros or _MANY_DIGITS in with_zeros


_SHAPES = bytes.maketrans(b"123456789E", b"000000000e")
_MANY_DIGITS = b"0" * 200
_LONG_INTEGER = 73  # the extension of msgpack for the digits of an integer beyond 64 bits


def _reject(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_PLAIN = json.JSONDecoder(parse_constant=_reject, parse_float=finite_float)
_EXACT = json.JSONDecoder(parse_constant=_reject, parse_float=read_float)


def _read_msgpack(body: bytes, exact: bool) -> Any:
    try:
        return msgpack.unpackb(body, strict_map_key=False, timestamp=3, ext_hook=_extension)
    except Exception as error:  # noqa: BLE001  # msgpack raises errors of many kinds.
        # The error's `repr` would show the content, which may have secrets.
        reason = str(error) or type(error).__name__
        raise ContentError(f"the content is not msgpack: {reason}") from None


def _extension(code: int, data: bytes) -> Any:
    return int(data) if code == _LONG_INTEGER else msgpack.ExtType(code, data)


def packed_input(sent: Any) -> bytes:
    """Return JSON values and bytes as msgpack."""
    return bytes(msgpack.packb(sent, default=lambda n: msgpack.ExtType(_LONG_INTEGER, b"%d" % n)))


def _write_json(encoder: ResultEncoder, value: Any) -> bytes:
    return encoder.json(value)


def _write_msgpack(encoder: ResultEncoder, value: Any) -> bytes:
    values = with_bytes(encoder.values(value))  # NaN is null, as in JSON
    # Integers of more than 64 bits become text.
    packed: bytes = msgpack.packb(values, default=str, unicode_errors="replace")
    return packed


def _write_bytes(_: ResultEncoder, value: Any) -> bytes:
    if type(value) is Response:
        value = value.value
    if isinstance(value, FileResponse):
        return value.read()
    if isinstance(value, str):
        return value.encode("utf-8", "replace")
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"a result of type {type(value).__name__} is neither bytes nor a string")
    return bytes(value)


def plain_json(text: str) -> Any:
    """Return the value of JSON text. Raises ValueError, and `ContentError` for a number that is too
    large.
    """
    return _PLAIN.decode(text)


JSON = Format("application/json", _read_json, _write_json)
MSGPACK = Format("application/msgpack", _read_msgpack, _write_msgpack)
BYTES = Format("application/octet-stream", lambda body, _: body, _write_bytes)
# The encoder for values without a declared type. It also writes results that were converted to
# plain values before they were stored.
UNTYPED = ResultEncoder(Any)
