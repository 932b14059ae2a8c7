"""Slices are joined to what was cut, and large ones without holding up the event loop."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator
from holon_actors.distributed.slices import (
    COPY_BYTES,
    JOIN_BYTES,
    check_partitionable,
    join,
    join_neighbours,
    joining,
)
from holon_actors.errors import HolonError
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster

WHOLES: list[Any] = [
    [1, 2, 3, 4, 5],
    (1, 2, 3, 4, 5),
    "sliced",
    b"sliced",
    bytearray(b"sliced"),
    memoryview(b"sliced"),
    np.arange(10).reshape(5, 2),
    np.array([(1, 2.0), (3, 4.0)], dtype=[("a", "i4"), ("b", "f8")]),
]


@pytest.mark.parametrize("whole", WHOLES, ids=lambda whole: type(whole).__name__)
def test_slices_become_the_whole_again(whole: Any) -> None:
    for size in (1, 2, len(whole)):
        joined = join([whole[start : start + size] for start in range(0, len(whole), size)])
        assert type(joined) is type(whole)
        assert len(joined) == len(whole)
        assert all(np.array_equal(one, other) for one, other in zip(joined, whole, strict=True))


@pytest.mark.parametrize("element", [b"x", np.ones(1, "u1")], ids=["bytes", "ndarray"])
def test_the_event_loop_may_run_between_copies(element: Any) -> None:
    part = element * COPY_BYTES if isinstance(element, bytes) else np.ones(COPY_BYTES, "u1")
    steps = joining([part, part, part])
    iterations = 0
    while True:
        try:
            next(steps)
        except StopIteration as end:
            joined = end.value
            break
        iterations += 1
    assert iterations == 3
    assert len(joined) == 3 * COPY_BYTES
    assert joined[:1] == part[:1] == joined[-1:]


def test_large_arrays_of_different_types_become_one_that_holds_both() -> None:
    integers, floats = np.ones(COPY_BYTES, "i1"), np.full(COPY_BYTES, 0.5, "f4")
    joined = join([integers, floats])
    assert joined.dtype == np.concatenate([integers[:1], floats[:1]]).dtype
    assert (joined[0], joined[-1]) == (1.0, 0.5)


def test_large_arrays_that_do_not_fit_are_refused_before_anything_is_copied() -> None:
    with pytest.raises(ValueError, match="dimension"):
        next(joining([np.ones((COPY_BYTES, 2), "u1"), np.ones((COPY_BYTES, 3), "u1")]))


def test_only_small_neighbours_are_joined() -> None:
    large, small = np.ones(JOIN_BYTES, "u1"), np.ones(10, "u1")
    joined = join_neighbours([small, small, large, large, small])
    assert [len(each) for each in joined] == [20, JOIN_BYTES, JOIN_BYTES, 10]
    assert joined[1] is large
    assert join_neighbours([[1], [2], [3]]) == [[1, 2, 3]]


@pytest.mark.parametrize("data", [3, {"a": 1}, {1, 2}, None], ids=repr)
def test_what_is_no_sequence_is_refused_by_name(data: Any) -> None:
    with pytest.raises(HolonError, match="partition='rows'"):
        check_partitionable(data, "rows")


@flow
async def doubled(rows: Any) -> Any:
    return rows * 2


@pytest.mark.slow
def test_a_large_array_goes_through_a_flow_in_its_parts() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        rows = np.arange(3 * 2**20).reshape(-1, 2)  # 24 MB, so that batches have several parts
        result = await coordinator.execute(doubled, rows, partition="rows")
        assert np.array_equal(result, rows * 2)

    run_cluster(scenario, [doubled])


def test_empty_slices_do_not_change_the_type_of_the_whole() -> None:
    ids = [2**60 + 1, 2**60 + 2]
    assert join([np.array([]), np.array(ids[:1]), np.array(ids[1:])]).tolist() == ids
    assert join([np.array([]), np.ones((1, 2)), np.ones((1, 2))]).shape == (2, 2)
    assert join([[], "ab", "c"]) == "abc"
    assert join([[], []]) == []


def test_the_mask_of_a_later_slice_is_kept() -> None:
    assert join([np.array([1]), np.ma.masked_equal([2, 3], 3)]).tolist() == [1, 2, None]
