"""Values that are encoded once, and passed on as they are."""

from __future__ import annotations

from itertools import chain

import pytest
from holon_transports import CodecError

from holon_actors.distributed.packed import pack, pack_parts, size_of, unpack


def test_results_of_a_slice_may_have_millions_of_elements() -> None:
    values = list(range(1_500_000))
    assert unpack(pack(values)) == values


def test_items_go_in_parts_that_are_small_enough() -> None:
    text = "x" * (50 * 2**20)
    parts = [(count, size_of(packed)) for packed, count in pack_parts([text] * 5)]
    assert [count for count, _ in parts] == [2, 1, 2]
    assert all(size < 128 * 2**20 for _, size in parts)


def test_the_items_before_one_that_cannot_travel_are_there() -> None:
    done = []
    with pytest.raises(CodecError):
        done.extend(unpack(packed) for packed, _ in pack_parts([1, 2, 3, object(), 5]))
    assert list(chain.from_iterable(done)) == [1, 2, 3]
