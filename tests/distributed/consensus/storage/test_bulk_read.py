from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.storage.record_format import (
    HEADER,
    RecordKind,
    encode_preamble,
    encode_record,
)
from holon_actors.distributed.consensus.storage.record_payloads import body_of, encode_body
from holon_actors.distributed.consensus.storage.record_reader import read_run
from holon_actors.distributed.consensus.wire.packing import pack_entries, unpack_joined
from tests.distributed.consensus.storage.kit import entries, record
from tests.distributed.examples import some_examples

GROUP, SEGMENT, FIRST = 3, 1, 5


def segment(counts: list[int], group: int = GROUP, **values: object) -> tuple[bytes, list[int]]:
    """Return a segment of records with `counts` entries each, and the offset of each record.
    `values` apply to the last one. Room for another record follows.
    """
    data, index, begins = encode_preamble(SEGMENT), FIRST, []
    for at, count in enumerate(counts):
        found = entries(index, count)
        last = at == len(counts) - 1
        body = body_of(group if last else GROUP, record(at + 1, *found, **(values if last else {})))
        parts = encode_body(body, pack_entries(found))
        begins.append(len(data))
        data += encode_record(RecordKind.RECORD, at + 1, at, parts, SEGMENT, len(data))
        index += count
    return data + bytes(200), begins


@some_examples
@given(st.lists(st.integers(1, 4), min_size=1, max_size=6))
def test_records_that_only_add_entries_are_one_run(counts: list[int]) -> None:
    data, begins = segment(counts)
    run = read_run(data, HEADER, SEGMENT, 1, GROUP, FIRST)
    assert run is not None
    assert tuple(unpack_joined(run.blobs)) == entries(FIRST, sum(counts))
    assert (run.first, run.last) == (FIRST, FIRST + sum(counts) - 1)
    assert (run.number, run.synced) == (len(counts), len(counts) - 1)
    assert data[begins[-1] + HEADER : run.offset] == run.payload
    assert not data[run.offset :].strip(b"\0")


@pytest.mark.parametrize(
    "values", [{"group": GROUP + 1}, {"truncate_from": FIRST + 1}], ids=["group", "truncation"]
)
def test_a_run_ends_before_a_record_that_does_anything_else(values: dict[str, int]) -> None:
    data, begins = segment([1, 2, 1], **values)
    run = read_run(data, HEADER, SEGMENT, 1, GROUP, FIRST)
    assert run is not None
    assert (run.offset, run.number, run.last) == (begins[2], 2, FIRST + 2)


@some_examples
@given(st.data())
def test_a_run_ends_before_a_record_with_a_wrong_bit(draw) -> None:
    data, begins = segment([1, 1, 1])
    bit = draw.draw(st.integers(begins[1] * 8, begins[2] * 8 - 1))
    damaged = bytearray(data)
    damaged[bit // 8] ^= 1 << bit % 8
    run = read_run(bytes(damaged), HEADER, SEGMENT, 1, GROUP, FIRST)
    assert run is not None
    assert run.offset == begins[1]


def test_there_is_no_run_of_records_that_do_not_follow_on() -> None:
    data, _ = segment([1])
    assert read_run(data, HEADER, SEGMENT, 2, GROUP, FIRST) is None
    assert read_run(data, HEADER, SEGMENT, 1, GROUP, FIRST + 1) is None
    assert read_run(data, HEADER, SEGMENT + 1, 1, GROUP, FIRST) is None
