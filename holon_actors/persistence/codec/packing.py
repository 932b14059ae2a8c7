"""Packs and hashes the *content* of a value, which `contents` defines.

A content consists of plain values that msgpack packs in only one way, and its hash is the value's
*digest*. Digests are stored, so these bytes must never change.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from itertools import chain
from typing import Any

from msgpack import ExtType, Packer

from holon_actors.persistence.codec.histories import Piece

DIGEST_SIZE = 16


@dataclass(frozen=True, eq=False)
class PackedList:
    """The content of a list of `length` items that are packed already."""

    length: int
    pieces: list[Piece]

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        return type(other) is list and len(other) == self.length and packed(other) == packed(self)


class _HasPackedList(Exception):
    """Msgpack has met a `PackedList`, and cannot insert bytes that are packed already."""


def tagged(name: str, *parts: Any) -> list[Any]:
    """Return the content of a value whose type msgpack lacks."""
    return [_tag(name), *parts]


def hash_of(data: Any) -> bytes:
    """Return the hash of bytes."""
    return blake2b(data, digest_size=DIGEST_SIZE).digest()


def digest_of(content: Any) -> bytes:
    """Return the hash of `packed(content)`."""
    try:
        return blake2b(_packer().pack(content), digest_size=DIGEST_SIZE).digest()
    except _HasPackedList:
        hasher = blake2b(digest_size=DIGEST_SIZE)
    for part in _parts(content):
        hasher.update(part)
    return hasher.digest()


def packed(content: Any) -> bytes:
    """Return the bytes of a content."""
    try:
        data: bytes = _packer().pack(content)
    except _HasPackedList:
        return b"".join(_parts(content))
    return data


def packed_items(contents: list[Any]) -> bytes:
    """Return the bytes of a list without its header. It must not contain a `PackedList`."""
    return b"".join(map(_packer().pack, contents))


def _parts(content: Any) -> Iterator[bytes | memoryview]:
    """Yield the bytes of a content that may contain a `PackedList`."""
    packer = _packer()
    if type(content) is PackedList:
        yield packer.pack_array_header(content.length)
        yield from (memoryview(data)[:size] for data, size in content.pieces)
        return
    try:
        yield packer.pack(content)
    except _HasPackedList:
        if type(content) is dict:
            yield packer.pack_map_header(len(content))
            content = chain.from_iterable(content.items())
        else:
            yield packer.pack_array_header(len(content))
        for item in content:
            yield from _parts(item)


def _packer() -> Any:
    return Packer(default=_packable, unicode_errors="surrogatepass", buf_size=1024)


def _packable(value: int | PackedList) -> Any:
    """Convert what msgpack cannot pack. In a content, that is an integer of more than 64 bits."""
    if isinstance(value, PackedList):
        raise _HasPackedList
    return tagged("int", value.to_bytes(value.bit_length() // 8 + 1, "big", signed=True))


@lru_cache(128)
def _tag(name: str) -> ExtType:
    return ExtType(1, name.encode())
