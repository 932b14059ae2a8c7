"""Values with the hint `Iterable[...]`, of which pydantic makes iterators."""

import asyncio
import json
from collections.abc import Generator, Iterable
from dataclasses import dataclass
from itertools import count
from typing import Annotated, Any

import pydantic.dataclasses
import pytest
from holon_transports import CodecError
from holon_transports.codec import dumps, loads, register_message
from pydantic import BaseModel, ConfigDict, Field
from typing_extensions import TypedDict

from holon_actors import flow, flows
from holon_actors.flows import FlowInputError, coerce_input
from holon_actors.flows.inputs import ExternalInput
from holon_actors.persistence.codec import value_digest, values
from holon_actors.typed_values.hint_checks import check_of
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.typed_values.to_json import plain
from holon_actors.util.values import lazy_items
from tests.durable.kit import durable, simulated


class Part(BaseModel):
    number: int


class Reply(BaseModel):
    model_config = ConfigDict(frozen=True)
    parts: Iterable[Part]


@pydantic.dataclasses.dataclass
class Checked:
    parts: Iterable[Part]


@dataclass
class Plain:
    parts: Iterable[Part]


class Row(TypedDict):
    parts: str | Iterable[Part]


class Tree(BaseModel):
    children: Iterable["Tree"]


class Strict(BaseModel):
    model_config = ConfigDict(strict=True)
    pairs: Iterable[tuple[int, int]]


GIVEN = [{"number": "1"}, {"number": 2}]
PARTS = [Part(number=1), Part(number=2)]

for each in (Reply, Checked):
    register_message(each)
values.allow_type(Plain | Tree)


@pytest.mark.parametrize("wrap", [lambda value: value, ExternalInput])
def test_validation_leaves_lists_as_lists(wrap):
    @flow
    def step(parts: Iterable[Part], reply: Reply, plain: Plain, rows: list[Row]):
        return [parts, reply.parts, plain.parts, *(row["parts"] for row in rows)]

    row = {"parts": GIVEN}
    valid = coerce_input(step, wrap([GIVEN, row, row, [row, {"parts": "text"}]]))
    assert step.apply(valid) == [PARTS, PARTS, PARTS, PARTS, "text"]


def test_validation_leaves_nested_and_strict_lists_as_lists():
    assert check_of(Iterable[Iterable[int]])([["1"], []]) == [[1], []]
    assert check_of(Tree)({"children": [{"children": []}]}).children[0].children == []
    assert check_of(Strict)({"pairs": [[1, 2]]}).pairs == [(1, 2)]
    assert check_of(Iterable[int] | Iterable[Part])(GIVEN) == PARTS


@pytest.mark.parametrize("kind", [tuple, set, frozenset])
def test_validation_keeps_tuples_and_sets(kind):
    assert check_of(Iterable[int])(kind(["1"])) == kind([1])


def test_an_invalid_item_is_an_invalid_input():
    @flow
    def step(reply: Reply): ...

    with pytest.raises(FlowInputError, match=r"\['parts'\]\[2\]\['number'\]"):
        coerce_input(step, {"parts": [*GIVEN, {"number": "three"}]})
    with pytest.raises(ValueError, match="at most 1"):
        check_of(Annotated[Iterable[int], Field(max_length=1)])([1, 2])


def test_validation_reads_no_iterator_and_makes_one_for_a_generator_hint():
    assert next(check_of(Iterable[int])(count(5))) == 5
    assert next(check_of(Generator[int] | None)(["5"])) == 5


@pytest.mark.parametrize("read", [values.dump, value_digest, dumps, plain])
def test_reading_a_model_uses_up_neither_its_field_nor_a_copy(read):
    reply = Reply(parts=GIVEN)
    copy = reply.model_copy()
    assert read([reply]) == read([Reply.model_construct(parts=PARTS)])
    assert reply.parts == PARTS
    assert list(copy.parts) == PARTS


@pytest.mark.parametrize("cls", [Reply, Checked])
@pytest.mark.parametrize("source", [list, tuple, iter, lambda items: (each for each in items)])
def test_a_field_is_stored_and_sent_as_a_list(cls, source):
    assert values.load(values.dump(cls(parts=source(GIVEN)))).parts == PARTS
    assert loads(dumps(cls(parts=source(GIVEN)))).parts == PARTS


def test_an_iterator_that_was_taken_from_its_field_keeps_its_items():
    parts = Reply(parts=Reply(parts=GIVEN).parts).parts
    assert next(parts) == PARTS[0]
    assert values.load(values.dump(parts)) == PARTS[1:]
    assert values.load(values.dump((Plain(parts), {"a": parts}))) == (
        Plain(PARTS[1:]),
        {"a": PARTS[1:]},
    )
    assert value_digest(parts) == value_digest(PARTS[1:])
    assert list(parts) == PARTS[1:]


def test_iterators_within_the_items_are_stored():
    tree = values.load(values.dump(Tree(children=[{"children": [{"children": []}]}])))
    assert tree.children[0].children[0].children == []


@pytest.mark.parametrize("read", [values.dump, value_digest])
@pytest.mark.parametrize("holder", [Plain, lambda items: Reply(parts=items).parts])
def test_a_generator_is_rejected_unread(read, holder):
    items = (each for each in PARTS)
    with pytest.raises(CodecError, match=r"list\(\)"):
        read(holder(items))
    assert list(items) == PARTS


@pytest.mark.parametrize("read", [values.dump, value_digest])
def test_an_invalid_item_or_an_endless_field_is_a_codec_error(read, monkeypatch):
    with pytest.raises(CodecError, match="validation error"):
        read(Reply(parts=[{"number": "three"}]))
    monkeypatch.setattr(lazy_items, "_ITEMS_MAX", 10)
    endless = Reply(parts=({"number": number} for number in count()))
    with pytest.raises(CodecError, match=r"list\(\)"):
        read(endless)
    assert next(endless.parts) == Part(number=0)


@pytest.mark.parametrize("make", [Reply, Reply.model_construct])
@pytest.mark.parametrize("hint", [Reply, list[Reply], object])
def test_a_served_result_has_all_items(make, hint):
    reply, sent = make(parts=PARTS), {"parts": [{"number": 1}, {"number": 2}]}
    if hint == list[Reply]:
        reply, sent = [reply], [sent]
    assert ResultEncoder(hint).values(reply) == sent


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_served_result_with_numbers_has_all_of_them_each_time(is_declared):
    class Numbers(BaseModel):
        items: Iterable[int]

    encoder, result = ResultEncoder(Numbers if is_declared else Any), Numbers(items=[1, 2])
    for _ in range(2):
        assert json.loads(encoder.json(result)) == {"items": [1, 2]}
    assert encoder.values(Numbers(items=[1, 2])) == {"items": [1, 2]}


@simulated
async def test_steps_children_and_events_get_all_items_also_after_a_crash(world):
    @flow
    async def total(parts: Iterable[Part]) -> int:
        world.ran.append(("total", None))
        return sum(part.number for part in parts)

    @flow
    async def doubled(reply: Reply) -> Reply:
        return Reply(parts=[*reply.parts, *reply.parts])

    @durable
    async def job(given: Reply) -> list[int]:
        own = Reply(parts=GIVEN)
        sums = [await total(given.parts), await total(own.parts), await total(own.parts)]
        sums.append(await total((await doubled(own)).parts))
        sums.append(await total((await flows.child(doubled)(Reply(parts=GIVEN))).parts))
        event = await flows.wait_for_event("more", type=Reply)
        return [*sums, await total(event.parts), await total(event.parts)]

    node = await world.start(job, doubled)
    handle = await world.client.submit("job", Reply(parts=GIVEN))
    await world.until_ran("total", 5)
    await asyncio.sleep(1)
    await world.replace(node, job, doubled)
    await world.client.send_event(handle.id, "more", {"parts": [{"number": 7}]})
    assert await handle == [3, 3, 3, 6, 6, 7, 7]
    assert world.runs["total"] == 7
