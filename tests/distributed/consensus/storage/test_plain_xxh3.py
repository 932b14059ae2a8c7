"""The plain checksum is that of `xxhash`."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest
import xxhash
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.storage.plain_xxh3 import PlainXxh3
from tests.distributed.examples import some_examples

DATA = random.Random(0).randbytes(1 << 14)


def checksum_of(*pieces: bytes | memoryview) -> int:
    checksum = PlainXxh3()
    for piece in pieces:
        checksum.update(piece)
    return checksum.intdigest()


def test_it_is_the_same_for_every_way_to_read_data():
    for size in (*range(300), 1023, 1024, 1025, 1087, 1088, 1089, 2048, 2049, len(DATA)):
        assert checksum_of(DATA[:size]) == xxhash.xxh3_64_intdigest(DATA[:size]), size


@some_examples
@given(st.lists(st.integers(0, 3000), max_size=6))
def test_it_does_not_matter_how_the_data_is_cut(sizes):
    ends = [sum(sizes[:count]) % len(DATA) for count in range(1, len(sizes) + 1)]
    cuts = sorted({0, *ends, len(DATA)})
    pieces = [memoryview(DATA)[at:end] for at, end in pairwise(cuts)]
    assert checksum_of(*pieces) == xxhash.xxh3_64_intdigest(DATA)


@pytest.mark.parametrize("size", [5, 200, 3000])
def test_more_can_be_added_after_reading_it(size):
    checksum = PlainXxh3()
    for end in range(size, 4 * size, size):
        checksum.update(DATA[end - size : end])
        assert checksum.intdigest() == xxhash.xxh3_64_intdigest(DATA[:end])
