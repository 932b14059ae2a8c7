"""XXH3 with 64 bits in plain Python, for machines without the package `xxhash`.

Snapshots are stored with this checksum, so no other can take its place. This version needs about a
tenth of a second for a megabyte, a thousand times as long as `xxhash`. It follows the reference
implementation (https://github.com/Cyan4973/xxHash), with its default secret and no seed.

XXH3 mixes long data into eight 64-bit accumulators, the *lanes*. It reads the data in *stripes* of
64 bytes, and scrambles the lanes after each *block* of 16 stripes.
"""

from __future__ import annotations

import struct
from itertools import starmap
from operator import mul

_MASK = (1 << 64) - 1
_PRIME32_1 = 0x9E3779B1
_PRIME32_2 = 0x85EBCA77
_PRIME32_3 = 0xC2B2AE3D
_PRIME64_1 = 0x9E3779B185EBCA87
_PRIME64_2 = 0xC2B2AE3D27D4EB4F
_PRIME64_3 = 0x165667B19E3779F9
_PRIME64_4 = 0x85EBCA77C2B2AE63
_PRIME64_5 = 0x27D4EB2F165667C5
_PRIME_MX1 = 0x165667919E3779F9
_PRIME_MX2 = 0x9FB21C651E98DF25
_SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671f"
    "cb79e64eccc0e578825ad07dccff7221b8084674f743248ee03590e6813a264c"
    "3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
    "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364"
    "eac5ac8334d3ebc3c581a0fffa1363eb170ddd51b7f0da49d316552629d4689e"
    "2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e"
)
_STRIPE = 64
_BLOCK = 1024
_SHORT_MAX = 240  # bytes; above, the data is read in blocks of stripes
_INITIAL: tuple[int, ...] = (
    _PRIME32_3,
    _PRIME64_1,
    _PRIME64_2,
    _PRIME64_3,
    _PRIME64_4,
    _PRIME32_2,
    _PRIME64_5,
    _PRIME32_1,
)


def _secret(offset: int) -> int:
    return int.from_bytes(_SECRET[offset : offset + 8], "little")


# The secret for a whole block: each stripe is mixed with 64 bytes that start 8 bytes further on.
_BLOCK_SECRET = b"".join(_SECRET[start : start + _STRIPE] for start in range(0, _BLOCK // 8, 8))
_SCRAMBLING = tuple(_secret(128 + 8 * lane) for lane in range(8))


class PlainXxh3:
    """The same as `xxhash.xxh3_64`, as far as snapshots need it."""

    __slots__ = ("_lanes", "_rest", "_size")

    def __init__(self) -> None:
        self._lanes = _INITIAL
        self._size = 0
        # The bytes that are not in `_lanes` yet; never empty once there is data. After the first
        # block, the 64 bytes before them are kept in front, because the last stripe may overlap
        # those.
        self._rest = b""

    def update(self, data: bytes | bytearray | memoryview) -> None:
        """Add bytes."""
        self._size += len(data)
        rest = b"".join((self._rest, data))
        start = self._hashed_prefix
        while len(rest) - start > _BLOCK:
            lanes = _accumulated(self._lanes, rest[start : start + _BLOCK], _BLOCK_SECRET)
            self._lanes = tuple(
                ((lane ^ lane >> 47 ^ key) * _PRIME32_1) & _MASK
                for lane, key in zip(lanes, _SCRAMBLING, strict=True)
            )
            start += _BLOCK
        self._rest = rest[start - _STRIPE :] if start >= _BLOCK else rest

    def intdigest(self) -> int:
        """Return the checksum of all bytes added."""
        if self._size <= _SHORT_MAX:
            return _short(self._rest)
        start = self._hashed_prefix
        stripes = self._rest[start : start + (len(self._rest) - start - 1) // _STRIPE * _STRIPE]
        lanes = _accumulated(self._lanes, stripes, _BLOCK_SECRET)
        lanes = _accumulated(lanes, self._rest[-_STRIPE:], _SECRET[121:])
        total = self._size * _PRIME64_1
        for lane in range(0, 8, 2):
            first = _secret(11 + 8 * lane)
            second = _secret(19 + 8 * lane)
            total += _folded(lanes[lane] ^ first, lanes[lane + 1] ^ second)
        return _avalanche(total & _MASK)

    @property
    def _hashed_prefix(self) -> int:
        """The number of bytes in front of `_rest` that are in `_lanes` already."""
        return 0 if self._lanes is _INITIAL else _STRIPE


def _accumulated(lanes: tuple[int, ...], stripes: bytes, secret: bytes) -> tuple[int, ...]:
    """Add whole stripes, at most a block, to the eight lanes."""
    size = len(stripes)
    mixed = int.from_bytes(stripes, "little") ^ int.from_bytes(secret[:size], "little")
    halves = struct.iter_unpack("<II", mixed.to_bytes(size, "little"))
    products = list(starmap(mul, halves))
    words = struct.unpack(f"<{size // 8}Q", stripes)
    return tuple(
        (value + sum(products[lane::8]) + sum(words[lane ^ 1 :: 8])) & _MASK
        for lane, value in enumerate(lanes)
    )


def _short(data: bytes) -> int:
    size = len(data)
    if size > 16:
        return _medium(data, size)
    if size > 8:
        low = _word(data, 0) ^ _secret(24) ^ _secret(32)
        high = _word(data, size - 8) ^ _secret(40) ^ _secret(48)
        swapped = int.from_bytes(low.to_bytes(8, "little"), "big")
        return _avalanche((size + swapped + high + _folded(low, high)) & _MASK)
    if size > 3:
        first = int.from_bytes(data[:4], "little")
        last = int.from_bytes(data[-4:], "little")
        value = (last + (first << 32)) ^ _secret(8) ^ _secret(16)
        value ^= _rotated(value, 49) ^ _rotated(value, 24)
        value = value * _PRIME_MX2 & _MASK
        value = (value ^ (value >> 35) + size) * _PRIME_MX2 & _MASK
        return value ^ value >> 28
    if size:
        value = data[0] << 16 | data[size >> 1] << 24 | data[-1] | size << 8
        return _old_avalanche(value ^ (_secret(0) ^ _secret(4)) & 0xFFFFFFFF)
    return _old_avalanche(_secret(56) ^ _secret(64))


def _medium(data: bytes, size: int) -> int:
    """Return the checksum of 17 to 240 bytes."""
    total = size * _PRIME64_1
    if size <= 128:
        for pair in range((size - 1) // 32 + 1):
            total += _mixed(data, 16 * pair, 32 * pair)
            total += _mixed(data, size - 16 * (pair + 1), 32 * pair + 16)
        return _avalanche(total & _MASK)
    total += sum(_mixed(data, start, start) for start in range(0, 128, 16))
    total = _avalanche(total & _MASK)
    total += sum(_mixed(data, start, start - 125) for start in range(128, size - 15, 16))
    return _avalanche((total + _mixed(data, size - 16, 119)) & _MASK)


def _word(data: bytes, offset: int) -> int:
    return int.from_bytes(data[offset : offset + 8], "little")


def _mixed(data: bytes, offset: int, key: int) -> int:
    first = _word(data, offset)
    second = _word(data, offset + 8)
    return _folded(first ^ _secret(key), second ^ _secret(key + 8))


def _folded(one: int, other: int) -> int:
    product = one * other
    return product & _MASK ^ product >> 64


def _rotated(value: int, bits: int) -> int:
    return (value << bits | value >> 64 - bits) & _MASK


def _avalanche(value: int) -> int:
    value = (value ^ value >> 37) * _PRIME_MX1 & _MASK
    return value ^ value >> 32


def _old_avalanche(value: int) -> int:
    """The last step of XXH64, which XXH3 keeps for up to three bytes."""
    value = (value ^ value >> 33) * _PRIME64_2 & _MASK
    value = (value ^ value >> 29) * _PRIME64_3 & _MASK
    return value ^ value >> 32
