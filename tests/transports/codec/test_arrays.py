"""numpy arrays and scalars."""

from __future__ import annotations

from typing import Any

import msgpack  # type: ignore[import-untyped]
import numpy as np
import pytest
from holon_transports.codec import Decoder, Encoder, Limits, dumps, loads
from holon_transports.codec._packing.marks import Code
from holon_transports.errors import CodecError
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as hnp

from tests.support.soak import runs

dtypes = (
    hnp.boolean_dtypes()
    | hnp.integer_dtypes(endianness="?")
    | hnp.floating_dtypes(endianness="?")
    | hnp.complex_number_dtypes()
    | hnp.datetime64_dtypes()
    | hnp.timedelta64_dtypes()
    | hnp.byte_string_dtypes(min_len=1)
    | hnp.unicode_string_dtypes(min_len=1)
)


@settings(max_examples=runs(100, quick=20))
@given(hnp.arrays(dtypes, hnp.array_shapes(min_dims=0, min_side=0, max_dims=4)), st.data())
def test_an_array_comes_back_as_it_was(array: Any, data: st.DataObject) -> None:
    if array.ndim > 1 and data.draw(st.booleans()):
        array = array.T
    elif array.ndim and data.draw(st.booleans()):
        array = array[::2]
    back = loads(dumps(array))
    assert type(back) is np.ndarray
    assert (back.dtype, back.dtype.str, back.shape) == (array.dtype, array.dtype.str, array.shape)
    assert back.tobytes() == array.tobytes()
    assert back.flags.writeable


@pytest.mark.parametrize("order", ["C", "F"])
def test_the_layout_is_kept(order: Any) -> None:
    back = loads(dumps(np.ones((3, 4), order=order)))
    assert back.flags.f_contiguous == (order == "F")


@settings(max_examples=runs(100, quick=20))
@given(hnp.arrays(dtypes.filter(lambda dtype: dtype.kind not in "SU"), 1))
def test_a_scalar_comes_back_as_it_was(array: Any) -> None:
    scalar = array[0]
    back = loads(dumps([scalar]))[0]
    assert type(back) is type(scalar)
    assert back.tobytes() == scalar.tobytes()


@pytest.mark.parametrize("scalar", [np.bytes_(b"a\0"), np.str_("a\0"), np.bytes_(), np.str_("ä")])
def test_a_text_scalar_keeps_its_zeros(scalar: Any) -> None:
    back = loads(dumps(scalar))
    assert type(back) is type(scalar)
    assert list(back) == list(scalar)


RECORDS = np.array([(1, (2.0, 3.0), "a")], [("id", "i4"), ("at", "f8", (2,)), ("name", "U3")])


@pytest.mark.parametrize(
    "value",
    [
        RECORDS,
        RECORDS[:0],
        RECORDS[0],
        RECORDS[["name", "id"]],
        RECORDS.view(np.recarray),
        RECORDS.view(np.recarray)[0],
        RECORDS.dtype,
        np.dtype("f4"),
        np.zeros((2, 2), np.dtype("u1,f8", align=True)),
        np.zeros(2, "V8"),
        np.array([[1, "a"], [None, 2.5]], object).T,
        np.array(["a", None], np.dtypes.StringDType(na_object=None)),
        np.ma.masked_array([1, 2], [True, False], fill_value=7),
        np.ma.masked_array([1.5]),
        np.ma.masked,
    ],
    ids=lambda value: type(value).__name__,
)
def test_records_objects_and_masks_arrive_as_they_were(value: Any) -> None:
    back = loads(dumps(value))
    assert (type(back), repr(back)) == (type(value), repr(value))


def test_fields_that_a_view_leaves_out_are_not_sent() -> None:
    people = np.array([(1, b"secret", 2)], [("a", "i4"), ("password", "S6"), ("b", "i4")])
    assert b"secret" not in dumps(people[["a", "b"]])


@pytest.mark.parametrize("size", [0, 10, 10_000])
def test_a_change_of_an_array_shows_neither_at_its_sender_nor_in_a_second_copy(size: int) -> None:
    sent, encoder = np.zeros(size), Encoder()
    frame = encoder.pack((), sent)

    def received() -> Any:
        decoder = Decoder()
        [item] = decoder.items(frame)
        return decoder.value(*item, encoder.buffers)

    received()[:] = 1
    assert not sent.any()
    assert not received().any()


def test_an_array_takes_over_a_writable_buffer_without_a_copy() -> None:
    encoder, decoder = Encoder(), Decoder()
    [item] = decoder.items(encoder.pack((), np.zeros(20_000, "u1")))
    buffer = bytearray(encoder.buffers[0])
    decoder.value(*item, [memoryview(buffer)])[0] = 7
    assert buffer[0] == 7


class Sub(np.ndarray):
    pass


@pytest.mark.parametrize(
    "value",
    [
        np.array([object()]),
        np.zeros(2, dtype="i4,O"),
        np.zeros(2, dtype=np.dtype("f8", metadata={"unit": "m"})),
        np.zeros(2).view(Sub),
    ],
    ids=lambda value: f"{type(value).__name__}-{value.dtype}",
)
def test_an_array_that_would_change_is_refused(value: Any) -> None:
    with pytest.raises(CodecError):
        dumps(value)


@pytest.mark.parametrize(
    "parts",
    [
        ["O", "C", [1], bytes(8)],
        ["|O8", "C", [1], bytes(8)],
        ["i4,f8", "C", [1], bytes(12)],
        ["<f8", "C", [2], bytes(8)],
        ["<f8", "K", [1], bytes(8)],
        ["<f8", "C", [-1], bytes(8)],
        ["<f8", "C", [True], bytes(8)],
        ["<f8", "C", 1, bytes(8)],
        ["<f8", "C", [0, 2**63, 2**63], b""],
        ["<f8", "C", [1] * 65, bytes(8)],
        ["<f3", "C", [1], bytes(3)],
        ["<M8[lightyears]", "C", [1], bytes(8)],
        ["|S999999999", "C", [1], bytes(8)],
        ["<f8", "C", [1], "text"],
    ],
    ids=lambda parts: repr(parts)[:40],
)
def test_nonsense_is_refused(parts: list[Any]) -> None:
    mark = msgpack.ExtType(Code.ARRAY, b"")
    with pytest.raises(CodecError):
        loads(msgpack.packb([0, [mark, *parts]]))


def test_an_array_counts_against_the_frame() -> None:
    with pytest.raises(CodecError, match="frame_max"):
        dumps(np.zeros(1000), limits=Limits(frame_max=1000))
