"""Tables of pandas, polars and pyarrow."""

from __future__ import annotations

import datetime as dt
from decimal import Decimal
from typing import Any
from uuid import UUID

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from holon_transports.codec import Decoder, Encoder, dumps, loads
from holon_transports.codec.adapters import adapter_for
from holon_transports.errors import CodecError
from polars.testing import assert_frame_equal, assert_series_equal


def sent(value: Any) -> Any:
    encoder, decoder = Encoder(), Decoder()
    [item] = decoder.items(encoder.pack((), {"nested": [value]}))
    back = decoder.value(*item, encoder.take())["nested"][0]
    assert type(back) is type(value)
    return back


def objects(*values: Any) -> Any:
    return pd.Series(np.fromiter(values, object), dtype=object)


DAYS = pd.date_range("2026-03-28", periods=3, tz="Europe/Berlin")
COLUMNS = {
    "int": pd.Series([1, 2, 3], dtype="uint8"),
    "float": pd.Series([1.5, np.nan, np.inf]),
    "half": pd.Series([1, 2, 3], dtype="float16"),
    "bool": pd.Series([True, False, True]),
    "str": pd.Series(["a", None, "ü"]),
    "string": pd.Series(["a", None, ""], dtype="string[python]"),
    "arrow string": pd.Series(["a", None, ""], dtype="string[pyarrow]"),
    "Int64": pd.Series([2**62 + 1, None, 3], dtype="Int64"),
    "Float32": pd.Series([1.5, None, 3], dtype="Float32"),
    "boolean": pd.Series([True, None, False], dtype="boolean"),
    "arrow": pd.Series([[1], None, []], dtype=pd.ArrowDtype(pa.list_(pa.int8()))),
    "category": pd.Series(pd.Categorical(["b", None, "a"], ["b", "unused", "a"], ordered=True)),
    "bins": pd.Series(pd.cut([1, 5, 9], 2)),
    "time": pd.Series(["2026-01-01", None, "1500-01-01"], dtype="datetime64[s]"),
    "zoned": pd.Series([DAYS[0], None, DAYS[2]]),
    "utc": pd.Series(DAYS.tz_convert("UTC")),
    "duration": pd.Series([1, None, 3], dtype="timedelta64[ns]"),
    "period": pd.Series(pd.period_range("2026-01", periods=3, freq="M")),
    "interval": pd.Series(pd.interval_range(0, 3, closed="left")),
    "object str": objects("a", np.nan, None),
    "object int": objects(1, pd.NA, 3),
    "object float": objects(1.0, np.nan, None),
    "nothing": objects(None, pd.NaT, None),
    "bytes": objects(b"a", None, b""),
    "date": objects(dt.date(2026, 1, 1), None, dt.date.min),
    "datetime": objects(dt.datetime(2026, 1, 1), None, dt.datetime.max),
    "decimal": objects(Decimal("1.5"), Decimal("1.250"), None),
    "uuid": objects(UUID(int=1), None, UUID(int=2)),
    "numpy scalar": objects(np.float32(1.5), None, np.float32(2)),
    "list": objects([["a", None], []], None, []),
    "tuple": objects((1, 2), (), np.nan),
    "vector": objects(np.ones(2, "f4"), None, np.ones(3, "f4")),
    "words": objects(np.array(["a", "b"], object), np.array([], object), None),
}
FRAME = pd.DataFrame(COLUMNS)


@pytest.mark.parametrize("name", COLUMNS)
def test_a_series_keeps_its_dtype_and_the_types_of_its_values_and_can_be_changed(name: str) -> None:
    series = FRAME[name]
    back = sent(series)
    pd.testing.assert_series_equal(back, series, check_exact=True)
    assert list(map(repr, back)) == list(map(repr, series))
    back.iloc[:1] = back.iloc[2:].array
    assert repr(back.iloc[0]) == repr(series.iloc[2])


@pytest.mark.parametrize(
    "frame",
    [
        FRAME,
        FRAME.iloc[::-2],
        FRAME.iloc[:0],
        FRAME[[]],
        pd.concat([FRAME, FRAME]),
        pd.DataFrame(),
        pd.DataFrame([[1, 2.5, "a", 4]], columns=["a", "a", 0, ("b", 1)]),
        pd.DataFrame(np.ones((2, 3))),
        FRAME.groupby(["bool", "str"])[["int"]].agg(["min", "max"]),
    ],
    ids=["all", "strided", "no rows", "no columns", "chunks", "empty", "names", "matrix", "groups"],
)
def test_a_frame_arrives_equal(frame: Any) -> None:
    pd.testing.assert_frame_equal(
        sent(frame), frame, check_exact=True, check_index_type=True, check_column_type=True
    )


@pytest.mark.parametrize(
    "index",
    [
        *(
            pd.Index(FRAME[name])
            for name in ("float", "str", "Int64", "category", "period", "bins")
        ),
        pd.RangeIndex(9, 0, -3, name=("a", 1)),
        pd.Index([1, "All", None]),
        pd.Index([(1, 2), (3, 4)], tupleize_cols=False),
        pd.Index(["a"], dtype=object),
        DAYS,
        pd.date_range("2026-01-01", periods=3, freq="W-MON"),
        pd.date_range("2026-01-01", periods=3, freq=pd.DateOffset(months=2)),
        pd.bdate_range("2026-01-01", periods=3, freq="C", holidays=["2026-01-02"]),
        pd.timedelta_range(0, periods=3, freq="15min"),
        pd.interval_range(DAYS[0], periods=2),
        pd.MultiIndex.from_arrays([["a", None, "a"], DAYS], names=["key", None]),
    ],
    ids=lambda index: f"{type(index).__name__}-{index.dtype}",
)
def test_an_index_keeps_its_class_name_and_frequency(index: Any) -> None:
    back = sent(pd.Series(0, index)).index
    pd.testing.assert_index_equal(back, index, exact=True)
    assert getattr(back, "freq", None) == getattr(index, "freq", None)


@pytest.mark.parametrize(
    "value",
    [
        DAYS[1] + pd.Timedelta(1),
        pd.Timestamp("2026-01-01").as_unit("s"),
        pd.Timedelta(5),
        pd.Period("2026Q1"),
        pd.Interval(0, 1.5),
        pd.NA,
        pd.NaT,
        *(FRAME[name].unique() for name in ("str", "string", "category", "Int64", "time", "zoned")),
    ],
    ids=lambda value: type(value).__name__,
)
def test_values_taken_from_a_frame_arrive_as_they_were(value: Any) -> None:
    assert repr(sent(value)) == repr(value)


def test_a_large_frame_is_a_separate_buffer_and_shares_no_memory_with_its_sender() -> None:
    frame = pd.DataFrame(np.zeros((100, 120))).assign(n=pd.array([0] * 100, "Int64"))
    frame.attrs["unit"] = "m"
    assert len(Encoder().pack((), frame)) < 4_000
    back = sent(frame)
    back.iloc[0, :] = 1
    back["more"] = 2  # warns if the frame is fragmented
    assert back.attrs == {"unit": "m"}
    assert not frame.any(axis=None)


@pytest.mark.parametrize(
    ("column", "cause"),
    [
        (objects(1, "a"), "mixes values of the types int, str"),
        (objects(1, 2.5), "mixes values of the types float, int"),
        (objects([1], ["a"]), "mixes"),
        (objects({"a": 1}), "type dict"),
        (objects({1}), "type set"),
        (objects(object()), "type object"),
        (objects(2**70), "64 bits"),
        (objects("\ud800"), "surrogates"),
        (objects(dt.datetime(2026, 1, 1, tzinfo=dt.UTC)), "time zones"),
        (objects(np.ones((2, 2))), "one dimension"),
        (pd.Series([1j]), "complex128"),
        (pd.Series([0, 1], dtype="Sparse[int]"), "Sparse"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_column_that_would_change_is_named_with_the_cause(column: Any, cause: str) -> None:
    with pytest.raises(CodecError, match=f"column 'odd' cannot be serialized: .*{cause}"):
        dumps(pd.DataFrame({"good": 1, "odd": column}))


def test_a_subclass_of_a_frame_is_rejected() -> None:
    with pytest.raises(CodecError, match="would arrive as a plain DataFrame"):
        dumps(type("Prices", (pd.DataFrame,), {})())


POLARS = pl.DataFrame(
    {
        "int": [1, None],
        "text": ["a" * 20, None],
        "category": pl.Series(["a", "b"], dtype=pl.Categorical),
        "enum": pl.Series(["a", None], dtype=pl.Enum(["b", "a"])),
        "zoned": pl.Series([0, 1]).cast(pl.Datetime("ms", "Europe/Berlin")),
        "decimal": [Decimal("1.5"), None],
        "struct": [{"a": [1]}, None],
        "array": pl.Series([[1, 2], [3, 4]], dtype=pl.Array(pl.Int8, 2)),
        "nothing": [None, None],
        "wide": pl.Series([1, 2**100], dtype=pl.Int128),
        "time": [dt.time(1), None],
        "tags": pl.Series([["a"], []], dtype=pl.List(pl.Categorical)),
    }
)


@pytest.mark.parametrize("frame", [POLARS, POLARS[1:], POLARS[:0], pl.DataFrame()], ids=len)
def test_a_frame_of_polars_arrives_equal(frame: Any) -> None:
    assert_frame_equal(sent(frame), frame)


def test_a_series_of_polars_arrives_equal_and_can_be_changed() -> None:
    series = pl.Series(range(10_000))
    back = sent(series)
    assert_series_equal(back, series)
    back[0] = 7
    assert (back[0], series[0]) == (7, 0)


def test_queries_and_objects_of_polars_are_rejected() -> None:
    with pytest.raises(CodecError, match=r"LazyFrame .* collect\(\)"):
        dumps(POLARS.lazy())
    with pytest.raises(CodecError, match="column 'odd' contains Python objects"):
        dumps(pl.DataFrame({"odd": pl.Series([object()], dtype=pl.Object)}))


WORDS = pa.chunked_array([pa.array(each).dictionary_encode() for each in (["a"], ["b", None])])
TABLE = pa.table({"n": [1, None, 3], "word": WORDS}, metadata={"origin": "test"})


@pytest.mark.parametrize(
    "value",
    [
        TABLE,
        TABLE.slice(1),
        TABLE.slice(0, 0),
        TABLE.select([]),
        TABLE.to_batches()[1],
        TABLE.to_batches()[1].slice(0, 0),
        TABLE.schema,
        WORDS,
        WORDS.type,
        pa.array([{"a": [1]}, None]),
        pa.array([], pa.string()),
        pa.array([bytes(16)], pa.uuid()),
        pa.scalar(1.5),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_value_of_pyarrow_arrives_equal(value: Any) -> None:
    back = sent(value)
    assert back.equals(value)
    assert getattr(back, "shape", None) == getattr(value, "shape", None)
    if hasattr(value, "schema"):
        assert back.schema.equals(value.schema, check_metadata=True)


@pytest.mark.parametrize(
    "table",
    [
        pl.DataFrame({"words": [[f"the words of row {n}"] for n in range(1_000)]}),
        pa.table(
            {"words": pa.array([f"the words of row {n}" for n in range(1_000)], "string_view")}
        ),
    ],
    ids=["polars", "pyarrow"],
)
def test_a_slice_is_sent_without_the_strings_of_other_rows(table: Any) -> None:
    data = dumps(table[500:502])
    assert b"row 499" not in data
    assert b"row 502" not in data
    assert loads(data).equals(table[500:502])


def stream_of(table: Any, **options: Any) -> bytes:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema, options=pa.ipc.IpcWriteOptions(**options)) as writer:
        writer.write(table)
    return sink.getvalue().to_pybytes()


def test_the_code_of_an_extension_type_does_not_run() -> None:
    calls = []

    class Custom(pa.ExtensionType):
        def __arrow_ext_serialize__(self) -> bytes:
            return b""

        @classmethod
        def __arrow_ext_deserialize__(cls, storage: Any, serialized: bytes) -> Any:
            calls.append(serialized)
            return cls(storage, "tests.custom")

    custom = Custom(pa.int64(), "tests.custom")
    table = pa.table({"odd": pa.ListArray.from_arrays([0, 1], custom.wrap_array(pa.array([1])))})
    stream, reason = stream_of(table), "column 'odd' has the extension type 'tests.custom'"
    with pytest.raises(CodecError, match=reason):
        dumps(table)
    pa.register_extension_type(custom)
    calls.clear()
    try:
        with pytest.raises(CodecError, match=reason):
            adapter_for(pa.Table).build({"stream": stream})
    finally:
        pa.unregister_extension_type("tests.custom")
    assert calls == []


@pytest.mark.parametrize("cls", [pa.Table, pl.DataFrame])
def test_a_stream_that_is_damaged_or_compressed_is_rejected(cls: type) -> None:
    table = pa.table({"text": ["hello", "world"]})
    good, offsets = stream_of(table), np.array([0, 5, 10], "i4").tobytes()
    for stream in (
        b"",
        good[:-20],
        good.replace(b"hello", b"\xffello"),
        good.replace(offsets, np.array([0, 500, 10], "i4").tobytes()),
        stream_of(table, compression="zstd"),
    ):
        with pytest.raises(CodecError, match="Arrow"):
            adapter_for(cls).build({"stream": stream})


def test_equal_frames_give_equal_bytes() -> None:
    assert dumps(FRAME) == dumps(loads(dumps(FRAME)))
