"""A batched function may return an array with one row for each input."""

import asyncio

import numpy as np
import pytest

from holon_actors import Engine, FlowOutputError, flow, flows


async def results_of(outputs):
    """Return what two callers get of a batch that returns `outputs`."""
    batched = flows.batch(lambda _: outputs, 2, "1h")
    return await asyncio.gather(batched("tea"), batched("cake"), return_exceptions=True)


@pytest.mark.parametrize(
    "array",
    [
        np.arange(6.0).reshape(2, 3),
        np.arange(12).reshape(2, 3, 2),
        np.array([3, 4], np.float32),
        np.array([(1, 2.0), (3, 4.0)], "i4,f4"),
        np.ma.array([[1, 2], [3, 4]], mask=[[0, 1], [0, 0]]),
    ],
    ids=["matrix", "three axes", "vector", "records", "masked"],
)
async def test_each_caller_keeps_its_row_when_the_model_refills_its_buffer(array):
    buffer = array.copy()
    rows = await results_of(buffer)
    buffer[...] = 0
    assert [row.tolist() for row in rows] == array.tolist()


@pytest.mark.parametrize(
    "wrapped",
    [
        lambda model: model,
        lambda model: flow(model, timeout=60),
        lambda model: flow(list) | model.timeout(60).fallback(model),
        flows.shield,
    ],
    ids=["alone", "timeout", "composition", "shield"],
)
async def test_the_next_batch_does_not_refill_an_array_before_it_is_split(wrapped):
    buffer = np.zeros((2, 1))

    @flow(isolation="thread", max_concurrency=1)
    def model(numbers):
        buffer[:, 0] = numbers
        return buffer

    batched = wrapped(model).batch(2, "1h")
    async with Engine() as engine:
        rows = await asyncio.gather(*(engine.submit(batched, number) for number in range(40)))
    assert [row.item() for row in rows] == list(range(40))


async def test_the_elements_of_an_array_of_objects_arrive_as_they_are():
    labels = [{"label": "tea"}, {"label": "cake"}]
    first, second = await results_of(np.array(labels, object))
    assert first is labels[0]
    assert second is labels[1]


@pytest.mark.parametrize("outputs", [np.zeros((3, 2)), np.array(1.0), {"a": 1, "b": 2}, "ab"])
async def test_another_number_of_rows_a_mapping_and_a_string_are_errors(outputs):
    assert [type(error) for error in await results_of(outputs)] == [FlowOutputError] * 2


@pytest.mark.slow
@pytest.mark.parametrize("library", ["pandas", "polars"])
async def test_a_table_and_a_series_are_errors(library):
    table = pytest.importorskip(library).DataFrame({"a": [1, 2], "b": [3, 4]})
    for outputs in (table, table["a"]):
        assert [type(error) for error in await results_of(outputs)] == [FlowOutputError] * 2


def test_a_call_of_a_batch_that_returns_an_array_may_have_any_result():
    def embed_all(texts: list[str]) -> np.ndarray:
        raise NotImplementedError

    assert flows.batch(embed_all, 2, 0).output_schema() == {}
