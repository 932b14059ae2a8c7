"""Hashes keys into shards, and shards onto hosts.

A *mask* is a set of shards, as the bits of an integer. All nodes must compute the same results, so
no release may change a function or a constant of this module.
"""

import hashlib
import re
import zlib
from collections.abc import Iterable, Iterator
from functools import lru_cache

SHARD_COUNT = 4096
ALL_SHARDS = (1 << SHARD_COUNT) - 1
DIGEST_BYTES = 16

_SCORE_BYTES = 8
_SET_BIT = re.compile("1")


def find_shard(key: str) -> int:
    """Return the shard of a key."""
    return zlib.crc32(key.encode()) % SHARD_COUNT


def digest_key(key: str) -> bytes:
    """Return what stands for a key in a status. Its size does not depend on the user's text."""
    return hashlib.blake2b(key.encode(), digest_size=DIGEST_BYTES).digest()


def iterate_shards(mask: int) -> Iterator[int]:
    """Yield the shards of a mask, the lowest first."""
    lowest_bit_first = f"{mask:b}"[::-1]
    return (bit.start() for bit in _SET_BIT.finditer(lowest_bit_first))


def make_mask(shards: Iterable[int]) -> int:
    """Return the mask of some distinct shards."""
    return sum(1 << shard for shard in shards)


@lru_cache(maxsize=2048)
def find_shards_won(address: str, rival: str) -> int:
    """Return the mask of the shards for which one host has a higher score than another.

    This is rendezvous hashing (Thaler and Ravishankar 1998): a host wants the shards that it wins
    against all others. So a host that joins or leaves moves only its own share.
    """
    scores = zip(_list_scores(address), _list_scores(rival), strict=True)
    return int("".join("1" if own >= other else "0" for own, other in scores), 2)


@lru_cache(maxsize=2)  # A host compares its own scores with those of one rival after another.
def _list_scores(address: str) -> list[bytes]:
    digest = _digest_address(address)
    return [digest[start : start + _SCORE_BYTES] for start in range(0, len(digest), _SCORE_BYTES)]


def guess_host(addresses: Iterable[str], shard: int) -> str:
    """Return the host that wants a shard. During a move, another one may still have it."""
    start = _SCORE_BYTES * (SHARD_COUNT - 1 - shard)  # The first score is the highest shard's.
    return max(
        addresses, key=lambda address: _digest_address(address)[start : start + _SCORE_BYTES]
    )


@lru_cache(maxsize=32)
def _digest_address(address: str) -> bytes:
    return hashlib.shake_128(address.encode()).digest(_SCORE_BYTES * SHARD_COUNT)
