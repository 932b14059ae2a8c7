"""The results of a batch are kept until its last input has run."""

import pickle
import threading
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pytest
from pydantic import BaseModel

from holon_actors import Engine, flow
from holon_actors.serving.each import Batch, each
from holon_actors.util.values.item_copies import snapshot


@dataclass
class Frame:
    pixels: Any


@dataclass(slots=True)
class Slotted:
    pixels: Any
    unset: int = field(init=False)


@dataclass(eq=False)
class Node:
    links: list


class Image(np.ndarray):
    pass


class Model(BaseModel, extra="allow"):
    pixels: Any = None


FORMS = {
    "itself": (lambda buffer: buffer, lambda result: result),
    "slice": (lambda buffer: buffer[:1], lambda result: result),
    "memoryview": (memoryview, lambda result: result),
    "dict": (lambda buffer: {"rows": [buffer]}, lambda result: result["rows"][0]),
    "dataclass": (Frame, lambda result: result.pixels),
    "slots": (Slotted, lambda result: result.pixels),
    "subclass": (lambda buffer: buffer.view(Image), lambda result: result),
    "model": (lambda buffer: Model(pixels=buffer), lambda result: result.pixels),
    "extra": (lambda buffer: Model(more=buffer), lambda result: result.more),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("is_async", [False, True])
async def test_each_input_keeps_its_result_although_the_flow_refills_one_buffer(is_async, form):
    buffer, (wrapped, unwrapped) = np.zeros(2), FORMS[form]

    def fill(number):
        buffer[0] = number
        return wrapped(buffer)

    async def fill_async(number):
        return fill(number)

    served = flow(fill_async if is_async else fill)
    async with Engine() as engine:
        wrapper = each(served, engine._isolations.placement_of(served, None), external=False)
        part = await engine.execute(wrapper, Batch([1, 2, 3], clock=lambda: 0.0))
    assert [unwrapped(result)[0] for result in part.results] == [1, 2, 3]


def test_an_object_that_a_result_has_twice_stays_one_object():
    node = Node([])
    node.links.append(node)
    made = snapshot({"start": node, "distances": {node: 0}, "seen": {node}})
    start = made["start"]
    assert start is not node
    assert (start.links, made["distances"], made["seen"]) == ([start], {start: 0}, {start})


@dataclass
class Guarded:
    value: int

    def __post_init__(self):
        self.lock = threading.Lock()

    def __getstate__(self):
        state = dict(vars(self))
        del state["lock"]
        return state


def test_the_copy_of_a_result_is_pickled_like_the_result():
    assert pickle.loads(pickle.dumps(snapshot(Guarded(1)))) == Guarded(1)


def test_a_private_table_is_copied_for_an_input_but_not_for_a_result():
    class Scored(BaseModel):
        _table: list[int] = [0] * 1000

    scored = Scored()
    assert snapshot(scored, is_result=True)._table is scored._table
    assert snapshot(scored)._table is not scored._table


async def test_a_flow_may_put_its_buffer_into_its_input_and_return_that():
    buffer = bytearray(1)

    @flow
    def enrich(row):
        buffer[0], row["data"] = row["number"], buffer
        return row

    async with Engine() as engine:
        wrapper = each(enrich, engine._isolations.placement_of(enrich, None), external=False)
        rows = [{"number": 1}, {"number": 2}]
        part = await engine.execute(wrapper, Batch(rows, clock=lambda: 0.0))
    assert [row["data"] for row in part.results] == [b"\x01", b"\x02"]
