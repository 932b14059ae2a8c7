"""Values that are encoded once, and passed on as they are."""

from __future__ import annotations

from itertools import chain
from typing import Any

import click
import numpy as np
import pytest
from holon_transports import CodecError
from holon_transports.codec import dumps

from holon_actors.distributed import packed as module
from holon_actors.distributed.packed import (
    detached,
    pack,
    pack_or_pickle,
    pack_parts,
    size_of,
    unpack,
)
from tests.actors.remote.kit import Add, Total


@pytest.mark.slow
def test_results_of_a_slice_may_have_millions_of_elements() -> None:
    values = list(range(1_500_000))
    assert unpack(pack(values)) == values


@pytest.mark.parametrize(
    "item", ["x" * 20_000, bytes(20_000), {"nested": ["x" * 20_000]}], ids=["str", "bytes", "dict"]
)
def test_a_part_is_small_unless_it_is_a_single_item(
    monkeypatch: pytest.MonkeyPatch, item: Any
) -> None:
    monkeypatch.setattr(module, "PART_BYTES", 100_000)
    items = [*[item] * 20, "x" * 500_000, *[item] * 20]
    parts = list(pack_parts(items))
    assert [each for packed, _ in parts for each in unpack(packed)] == items
    assert [len(unpack(packed)) for packed, _ in parts] == [count for _, count in parts]
    assert [count for packed, count in parts if size_of(packed) > 100_000] == [1]
    assert len(parts) < 25


def test_a_value_of_2_gib_passes_and_a_larger_one_raises_with_its_size() -> None:
    mebibyte = np.zeros(2**20, "u1")
    assert 0 < size_of(pack([mebibyte] * 2_048)) - 2**31 < 2**20
    with pytest.raises(CodecError, match=r"22020\d+ bytes in all: size_max is 2164260864"):
        pack([mebibyte] * 2_100)


def test_a_detached_value_does_not_change_with_its_array() -> None:
    array = np.zeros(10_000)
    packed = detached(pack([array]))
    array[:] = 1
    assert not unpack(packed)[0].any()


def test_each_value_can_be_decoded_by_itself_whatever_was_encoded_before() -> None:
    values = [1, Add(1), [bytes(20_000)], Add(2), Total(), [b"x" * 20_000], None]
    packed = [pack(value) for value in values]
    assert [unpack(each) for each in reversed(packed)] == values[::-1]


def test_the_items_before_one_that_cannot_travel_are_there() -> None:
    done = []
    with pytest.raises(CodecError):
        done.extend(unpack(packed) for packed, _ in pack_parts([1, 2, 3, object(), 5]))
    assert list(chain.from_iterable(done)) == [1, 2, 3]


def test_an_object_of_a_library_is_rejected_with_advice_that_a_user_can_follow() -> None:
    with pytest.raises(CodecError, match="save it to a file and send the path"):
        pack(click.Choice(["a"]))


def test_a_pickled_value_cannot_be_sent_to_a_node() -> None:
    pickled = pack_or_pickle(click.Choice(["a"]))
    with pytest.raises(CodecError, match="Pickled is not a message"):
        dumps(pickled)
