"""Values that are encoded once, and passed on as they are."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

import pytest
from holon_transports import CodecError

from holon_actors.distributed import packed as module
from holon_actors.distributed.packed import pack, pack_parts, size_of, unpack
from tests.support.soak import SOAK


def test_results_of_a_slice_may_have_millions_of_elements() -> None:
    values = list(range(1_500_000))
    assert unpack(pack(values)) == values


def test_items_go_in_parts_that_are_small_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    unit = 2**20 if SOAK else 2**10
    if not SOAK:
        monkeypatch.setattr(module, "_LIMITS", replace(module._LIMITS, frame_max=128 * unit))
    text = "x" * (50 * unit)
    parts = [(count, size_of(packed)) for packed, count in pack_parts([text] * 5)]
    assert [count for count, _ in parts] == [2, 1, 2]
    assert all(size < 128 * unit for _, size in parts)


def test_the_items_before_one_that_cannot_travel_are_there() -> None:
    done = []
    with pytest.raises(CodecError):
        done.extend(unpack(packed) for packed, _ in pack_parts([1, 2, 3, object(), 5]))
    assert list(chain.from_iterable(done)) == [1, 2, 3]
