"""A worker encodes each result of a batch when the flow returns it."""

from dataclasses import dataclass
from enum import Enum
from typing import Any

import numpy as np
import pytest
from holon_transports import CodecError
from holon_transports.codec import register_message

from holon_actors.distributed.packed import pack, unpack
from holon_actors.distributed.worker import batch_results
from holon_actors.distributed.worker.batch_results import BatchResults
from holon_actors.flows import Err, Ok


class Color(Enum):
    RED = "red"


@register_message
@dataclass
class Frame:
    pixels: Any
    color: Color | None = None


def parts_of(results, *, is_plain=False):
    batch = BatchResults(None, is_plain=is_plain)
    kept = list(map(batch.new_keeper(), results))
    return batch.packed(kept)


def received(parts):
    return [result for packed, _ in parts for result in unpack(packed)]


def test_results_get_the_bytes_of_their_whole_list():
    results = [{"a": [1]}, Frame([1]), None, Frame(np.ones(5_000), Color.RED), "text", *[[]] * 20]
    ((packed, count),) = parts_of(results)
    whole = pack(results)
    assert (packed.content, count) == (whole.content, len(results))
    assert packed.buffers == [bytes(buffer) for buffer in whole.buffers]


@pytest.mark.parametrize("size", [2, 5_000])
def test_a_flow_may_refill_the_array_that_it_has_returned(size):
    def refilled():
        frame = Frame(np.zeros(size))
        for number in range(200):
            frame.pixels[0] = number
            yield frame

    assert [frame.pixels[0] for frame in received(parts_of(refilled()))] == list(range(200))


def test_a_flow_may_refill_the_dict_that_it_has_returned():
    def refilled():
        row = {}
        for cell in (1, 2, [3], 4):
            row["cell"] = cell
            yield row

    assert [row["cell"] for row in received(parts_of(refilled()))] == [1, 2, [3], 4]


def test_immutable_results_before_the_first_mutable_one_keep_their_place():
    results = [1, None, [2], 3, {"four": 4}]
    assert received(parts_of(results)) == results


def test_large_results_are_sent_in_parts_that_each_define_their_classes(monkeypatch):
    monkeypatch.setattr(batch_results, "PART_BYTES", 1_000)
    results = [Frame("x" * 600)] * 5
    parts = list(parts_of(results))
    assert [count for _, count in parts] == [2, 2, 1]
    assert received(parts) == results


def test_the_results_before_one_that_cannot_be_sent_arrive():
    parts = parts_of([[1], [2], [Frame(object())], Frame(4)])
    assert received([next(parts)]) == [[1], [2]]
    with pytest.raises(CodecError, match="object cannot be serialized"):
        next(parts)


def test_a_caller_without_the_classes_gets_plain_results():
    parts = parts_of([Frame(1, Color.RED)], is_plain=True)
    assert received(parts) == [{"pixels": 1, "color": "red"}]


def test_an_error_that_is_a_result_is_reported_with_its_position():
    batch = BatchResults("result", is_plain=False)
    results = [Ok(1), Err(ValueError("no stock"))]
    kept = list(map(batch.new_keeper(), results))
    assert [*batch.failures(kept)] == [*batch.failures(results)] == [(1, "ValueError: no stock")]
