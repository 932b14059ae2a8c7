"""Readers of an input that are easy to miss: validation, cache keys, and abandoned threads."""

import asyncio
import io
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from holon_actors import Engine, EngineOverloaded, coerce_input, flow, flows


def letters():
    yield from "abc"


@pytest.mark.parametrize(
    "hint",
    [
        list[int] | list[str],
        tuple[str, str] | list[str] | None,
        list[str] | Iterable[str],
        Iterable[str] | list[str],
        list[str] | Iterator[str],
        set[str] | Any,
    ],
    ids=str,
)
def test_one_choice_of_a_union_does_not_use_up_an_iterator_for_the_next(hint):
    def take(items: hint):
        return items

    assert list(coerce_input(flow(take), letters())) == [*"abc"]


def test_a_union_passes_on_a_file_unread():
    def take(lines: list[str] | io.StringIO):
        return lines

    assert coerce_input(flow(take), io.StringIO("a\nb")).read() == "a\nb"


def test_the_validation_of_one_branch_leaves_all_items_for_the_others():
    def count(items: list[str]) -> int:
        return len(items)

    def join(items: list[str], between: str = "") -> str:
        return between.join(items)

    def first(items: tuple[str, ...]) -> str:
        return next(iter(items))

    for made, value, result in [
        (flows.parallel([count, count]), letters(), [3, 3]),
        (flows.parallel([count, count]), iter("abc"), [3, 3]),
        (flows.parallel([first, flows.map(str.upper), first]), letters(), ["a", [*"ABC"], "a"]),
        (flows.parallel([join, join]), {"items": letters(), "between": "-"}, ["a-b-c"] * 2),
    ]:
        assert made.apply(coerce_input(made, value)) == result


def test_branches_agree_on_coerced_values_beside_an_iterator():
    def repeat(items, times: int) -> str:
        return "".join(items) * times

    made = flows.parallel([repeat, repeat])
    assert made.apply(coerce_input(made, {"items": letters(), "times": "2"})) == ["abcabc"] * 2


async def test_an_overloaded_engine_leaves_an_iterator_unread():
    go = asyncio.Event()

    @flow
    async def hold(items: list[str]) -> None:
        await go.wait()

    async with Engine(max_concurrency=1, queue_size=1) as engine:
        held, items = [engine.submit(hold, []) for _ in range(2)], letters()
        with pytest.raises(EngineOverloaded):
            engine.submit(hold, items)
        go.set()
        await asyncio.gather(*held)
    assert list(items) == [*"abc"]


class NeverHas:
    async def cached(self, name, value, ttl, compute):
        return await compute()


@pytest.mark.parametrize("kind", ["sync", "async", "stored"])
@pytest.mark.parametrize("make", [letters, lambda: io.StringIO("abc")], ids=["iterator", "file"])
async def test_the_key_of_a_cache_leaves_the_whole_input_for_the_flow(kind, make):
    def join(items):
        return "".join(items)

    inner = flows.sleep(0) | join if kind == "async" else flow(join, name="join")
    made = flows.memoize(inner, key=join, store=NeverHas() if kind == "stored" else None)
    assert await (flows.sleep(0) | made)(make()) == "abc"


def test_branches_that_a_splitter_gives_one_iterator_each_get_all_items():
    assert flows.split(lambda items: (items, items), [list, list])(letters()) == [[*"abc"]] * 2
