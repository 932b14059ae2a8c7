"""Decompresses and decodes text.

Text is UTF-8 or UTF-16, with a byte-order mark or without. Legacy code pages are rejected: which
one was meant cannot be known, and a guess would change names silently.
"""

from __future__ import annotations

import codecs
import zlib

from holon_actors.cli.errors import InputRejected

_GZIP = b"\x1f\x8b"
# This value of zlib's `wbits` selects the largest window and gzip's header.
_GZIP_FORMAT = 31
_UTF_8_HINT = "save it as UTF-8"

# The first bytes of common files that are not text, and the advice for each.
_OTHER_FILES = {
    b"PK\x03\x04": "it is a ZIP archive or a workbook; save a workbook as CSV",
    b"\xd0\xcf\x11\xe0": "it is an old workbook; save it as CSV",
    b"BZh": "it is compressed with bzip2; only gzip is supported",
    b"\xfd7zXZ": "it is compressed with xz; only gzip is supported",
    b"(\xb5/\xfd": "it is compressed with zstd; only gzip is supported",
    b"PAR1": "it is a Parquet file; save it as CSV or JSON Lines",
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
    parts: list[bytes] = []
    bytes_left = limit + 1
    while content.startswith(_GZIP):  # a gzip file may have several members
        member = zlib.decompressobj(_GZIP_FORMAT)
        try:
            parts.append(member.decompress(content, bytes_left))
        except zlib.error as error:
            raise InputRejected(where, f"damaged gzip data: {error}") from error
        bytes_left -= len(parts[-1])
        if bytes_left <= 0:
            raise too_large(where, limit)
        if not member.eof:
            raise InputRejected(where, "damaged gzip data: the data is truncated")
        content = member.unused_data.lstrip(b"\0")  # members may be padded
    if content:
        raise InputRejected(where, "damaged gzip data: trailing data after the end")
    return b"".join(parts)


def decode_text(content: bytes, where: str) -> str:
    """Return the text without its byte-order mark. Raises InputRejected with line and column for
    other encodings than UTF-8 and UTF-16.
    """
    encoding = _encoding_of(content, where)
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        before = content[: error.start].decode(encoding, "ignore").lstrip("\ufeff")
        name = "UTF-8" if encoding == "utf-8" else "UTF-16"
        bad_byte = f" (byte 0x{content[error.start]:02X})" if encoding == "utf-8" else ""
        place = _place(before, len(before))
        raise InputRejected(where, f"not {name} at {place}{bad_byte}: {_hint(content)}") from error
    text = text.lstrip("\ufeff")
    nul = text.find("\0")
    if nul >= 0:
        raise InputRejected(where, f"a NUL character at {_place(text, nul)}: {_hint(content)}")
    return text


def _hint(content: bytes) -> str:
    """Return what to do with content that is not text in a known encoding."""
    hints = (hint for start, hint in _OTHER_FILES.items() if content.startswith(start))
    return next(hints, _UTF_8_HINT)


def _encoding_of(content: bytes, where: str) -> str:
    if content.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        raise InputRejected(where, f"is UTF-32: {_UTF_8_HINT}")
    if content.startswith(codecs.BOM_UTF16_LE):
        return "utf-16-le"
    if content.startswith(codecs.BOM_UTF16_BE):
        return "utf-16-be"
    # Without a byte-order mark, zero bytes reveal UTF-16. These formats start with ASCII
    # characters, and each of those has one zero byte in UTF-16 and none in UTF-8.
    if len(content) % 2 == 0 and b"\0" in content[:2]:
        if content[1] == 0 and 0 not in content[:200:2]:
            return "utf-16-le"
        if content[0] == 0 and 0 not in content[1:200:2]:
            return "utf-16-be"
    return "utf-8"


def _place(text: str, index: int) -> str:
    start = text.rfind("\n", 0, index) + 1
    return f"line {text.count(chr(10), 0, index) + 1} column {index - start + 1}"
