"""Decompresses and decodes text.

Text is Unicode, in the encodings that JSON allows. Legacy code pages are rejected: which one was
meant cannot be known, and a guess would change names silently.
"""

import gzip
import io
import json
import zlib

from holon_actors.cli.errors import InputRejected

_GZIP = b"\x1f\x8b"
# What to do with a file that is no text, by the signature with which its format starts.
_BINARY_FORMATS = {
    (b"PK\x03\x04", b"PK\x05\x06"): (
        "a ZIP archive: unpack it, or save a workbook such as .xlsx or .ods as CSV"
    ),
    (b"\xd0\xcf\x11\xe0",): "a file of Microsoft Office, such as .xls: save the workbook as CSV",
    (b"BZh", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd", b"7z\xbc\xaf", b"Rar!\x1a"): (
        "compressed, but not with gzip: unpack it"
    ),
    (b"PAR1\x15", b"ARROW1\0", b"SQLite format 3\0", b"%PDF-"): (
        "a binary file: export its data as CSV or JSON"
    ),
}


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
        raise _reject_as_no_text(content, where, reason) from error
    # No format allows this character, but CSV would take a binary file with it for cells.
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise _reject_as_no_text(content, where, f"a NUL character at line {line}")
    return text.lstrip("\ufeff")


def _reject_as_no_text(content: bytes, where: str, reason: str) -> InputRejected:
    for signatures, description in _BINARY_FORMATS.items():
        if content.startswith(signatures):
            return InputRejected(where, description)
    return InputRejected(where, f"{reason}: save it as UTF-8")
