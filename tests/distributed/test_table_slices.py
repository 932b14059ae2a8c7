"""Tables are cut by position, and joined with their dtypes and index."""

from __future__ import annotations

import datetime as dt
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from holon_transports import CodecError

from holon_actors import flow
from holon_actors.distributed import Coordinator, JobError
from holon_actors.distributed.client.feeder import PIECE_BYTES_MAX, slice_size
from holon_actors.distributed.slices import check_partitionable, join, sliced
from holon_actors.errors import HolonError
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster

FRAME = pd.DataFrame(
    {
        "nbytes": pd.array([1, None, 3, 4, 5], "Int8"),
        "kind": pd.Categorical(list("babab"), ["b", "a", "unused"]),
        "name": [None, None, "c", "d", "e"],
    },
    index=[4.0, 3.0, 2.0, 2.0, 0.0],
)
ARROW = pa.Table.from_pandas(FRAME)
POLARS = pl.DataFrame({"n": range(5), "kind": pl.Series(list("babab"), dtype=pl.Categorical)})


@pytest.mark.parametrize(
    "whole",
    [
        *(
            FRAME,
            FRAME["kind"],
            FRAME.index,
            FRAME["kind"].array,
            FRAME.set_index(["kind", "name"]),
        ),
        *(ARROW, ARROW.to_batches()[0], ARROW["name"], ARROW["kind"].chunk(0)),
        *(POLARS, POLARS["kind"]),
    ],
    ids=lambda whole: type(whole).__name__,
)
def test_the_slices_of_a_table_become_the_table_again(whole: Any) -> None:
    assert check_partitionable(whole, "rows") == 5
    joined = join([sliced(whole, start, start + 2) for start in range(0, 5, 2)])
    assert type(joined) is type(whole)
    assert joined.equals(whole)


def test_dtypes_that_pandas_infers_for_each_slice_are_joined_as_for_the_whole() -> None:
    def inferred(words: list[Any]) -> Any:
        return pd.DataFrame({"kind": pd.Categorical(words), "word": words})

    parts = [["c"], [], [None], ["b", "a"]]
    joined = join([inferred(words) for words in parts]).reset_index(drop=True)
    pd.testing.assert_frame_equal(joined, inferred(["c", None, "b", "a"]))


@pytest.mark.parametrize("table", [pl.DataFrame, pa.table])
def test_a_slice_of_nulls_takes_the_type_of_the_others_but_numbers_never_become_strings(
    table: Any,
) -> None:
    assert join([table({"a": [None]}), table({"a": [1]})]).equals(table({"a": [None, 1]}))
    with pytest.raises(JobError, match="cannot be concatenated"):
        join([table({"a": ["x"]}), table({"a": [1]})])


@pytest.mark.parametrize("table", [pl.DataFrame, pa.table])
@pytest.mark.parametrize(
    ("one", "other"),
    [([1], ["x"]), ({"x": 1}, {"x": "x"}), (dt.date(2026, 1, 1), 5), ([dt.timedelta(1)], [5])],
)
def test_nested_numbers_never_become_strings_and_times_never_numbers(
    table: Any, one: Any, other: Any
) -> None:
    with pytest.raises(JobError, match="cannot be concatenated"):
        join([table({"a": [one]}), table({"a": [other]})])


@pytest.mark.parametrize("values", [[1, 0.5], [[], ["x"]], [{"x": None}, {"x": 1}]])
def test_types_that_polars_infers_for_each_slice_are_widened(values: list[Any]) -> None:
    assert join([pl.Series([value]) for value in values]).to_list() == values


def test_categories_come_from_all_slices_whatever_their_values_and_other_columns() -> None:
    parts = [
        pd.DataFrame(
            {"kind": pd.Categorical([value], [kind]), kind: 1}, pd.CategoricalIndex([kind])
        )
        for value, kind in [("b", "b"), (None, "c"), ("a", "a")]
    ]
    joined = join(parts)
    assert joined["kind"].array.equals(pd.Categorical(["b", None, "a"], list("abc")))
    pd.testing.assert_index_equal(joined.index, pd.CategoricalIndex(list("bca")))
    assert list(parts[0].index.categories) == ["b"]
    assert list(join([pd.Categorical(["a"]), pd.Categorical([1])])) == ["a", 1]


@pytest.mark.parametrize("table", [pa.table, pa.record_batch])
def test_an_arrow_table_may_repeat_a_column_name(table: Any) -> None:
    whole = table([[1, 2], [3, 4]], names=["a", "a"])
    assert join([whole[:1], whole[1:]]).equals(whole)


@pytest.mark.parametrize(
    "whole", [ARROW.select([]), ARROW.to_batches()[0].select([]), POLARS.drop("n", "kind")]
)
def test_rows_without_columns_are_kept(whole: Any) -> None:
    assert join([sliced(whole, 0, 2), sliced(whole, 2, 5)]).shape == whole.shape


def test_masked_arrays_keep_their_masks() -> None:
    whole = np.ma.masked_less(np.arange(4), 1)
    assert join([whole[:2], whole[2:]]).tolist() == [None, 1, 2, 3]


def test_a_query_is_not_partitioned() -> None:
    with pytest.raises(HolonError, match=r"LazyFrame .* collect\(\)"):
        check_partitionable(POLARS.lazy(), "rows")


def test_pieces_are_sized_by_the_bytes_of_rows_and_not_of_the_categories() -> None:
    ids = pd.DataFrame({"id": pd.Categorical(range(50_000))})
    assert slice_size(ids, len(ids))[1] < 10
    texts = pd.DataFrame({"text": pd.Series(["x" * 50_000] * 100, dtype=object)})
    rows, row_bytes = slice_size(texts, 100_000)
    assert PIECE_BYTES_MAX / 2 < rows * 50_000 <= rows * row_bytes <= PIECE_BYTES_MAX


def test_a_column_with_one_odd_value_at_its_end_is_rejected_before_any_piece_is_made() -> None:
    frame = pd.DataFrame({"price": [*range(999), "n/a"]})
    with pytest.raises(CodecError, match=r"column 'price' .* int, str") as raised:
        slice_size(frame, len(frame), "total")
    assert "'total'" in raised.value.__notes__[0]


@flow
async def clipped(rows: pd.DataFrame) -> pd.DataFrame:
    rows.loc[rows["x"] < 0, "x"] = 0
    return rows


@flow
async def even(rows: pl.DataFrame) -> pl.DataFrame:
    return rows.filter(pl.col("x") % 2 == 0)


@flow
async def counted(rows: pa.Table) -> int:
    return len(rows)


@pytest.mark.slow
def test_flows_with_tables_in_their_hints_run_on_slices_at_workers() -> None:
    numbers = {"x": np.arange(-20_000, 20_000)}
    frame = pd.DataFrame(numbers, pd.date_range("2026", periods=40_000, freq="s", tz="UTC"))

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        result = await coordinator.execute(clipped, frame, partition="rows")
        pd.testing.assert_frame_equal(result, frame.clip(lower=0))
        assert frame["x"].min() < 0
        result = await coordinator.execute(even, pl.DataFrame(numbers), partition="rows")
        assert result.equals(pl.DataFrame(numbers)[::2])
        table = pa.table(numbers)
        assert await coordinator.execute(counted, table, partition="rows", reduce=sum) == 40_000
        assert [each async for each in coordinator.map(counted, [table, table[:1]])] == [40_000, 1]

    run_cluster(scenario, [clipped, even, counted])
