"""Decompresses and decodes text.

Text is Unicode, in the encodings that JSON allows. Legacy code pages are rejected: which one was
meant cannot be known, and a guess would change names silently.
"""

from __future__ import annotations

import gzip
import io
import json
import zlib

from holon_actors.cli.errors import InputRejected

_GZIP = b"\x1f\x8b"
_CURE = "save it as UTF-8, or a workbook as CSV"


def too_large(where: str, limit: int) -> InputRejected:
    """Return the error for content of more than `limit` bytes."""
    return InputRejected(where, f"larger than {limit} bytes; raise --max-input to allow it")


def decompress(content: bytes, limit: int, where: str) -> bytes:
    """Return the content, decompressed if it starts like a gzip file. Raises InputRejected if it is
    larger than `limit` then, or damaged.
    """
    if not content.startswith(_GZIP):
        return content
    try:
        decompressed = gzip.GzipFile(fileobj=io.BytesIO(content)).read(limit + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise InputRejected(where, f"damaged gzip data: {error}") from error
    if len(decompressed) > limit:
        raise too_large(where, limit)
    return decompressed


def decode_text(content: bytes, where: str) -> str:
    """Return the text without its byte-order mark. Raises InputRejected with the line of the first
    character that is no text.
    """
    try:
        text = content.decode(json.detect_encoding(content))
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding, "ignore").count("\n") + 1
        reason = f"not {error.encoding.upper()} at line {line}"
        raise InputRejected(where, f"{reason}: {_CURE}") from error
    # No format allows this character, but CSV would take a binary file with it for cells.
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise InputRejected(where, f"a NUL character at line {line}: {_CURE}")
    return text.lstrip("\ufeff")
