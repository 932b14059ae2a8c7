"""Each run of `reduce` starts afresh."""

import functools
import io
import operator
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from types import MappingProxyType

import pytest
from pydantic import BaseModel
from sqlalchemy import column, select
from yarl import URL

from holon_actors import ConfigError, flows


@dataclass
class Cart:
    items: list[int] = field(default_factory=list)


class Basket(BaseModel):
    items: list[int] = []


class Account:
    def __init__(self):
        self.items = []

    @functools.cached_property
    def fee(self):
        return 2


def changing(change):
    def step(total, item):
        change(total, item)
        return total

    return step


CHANGES = {
    "list": (list, list.append),
    "set": (set, set.add),
    "Counter": (Counter, lambda total, item: total.update([item])),
    "defaultdict": (lambda: defaultdict(list), lambda total, item: total[0].append(item)),
    "tuple of lists": (lambda: ([], []), lambda total, item: total[item % 2].append(item)),
    "dict of lists": (lambda: {"all": []}, lambda total, item: total["all"].append(item)),
    "bytearray": (bytearray, bytearray.append),
    "dataclass": (Cart, lambda total, item: total.items.append(item)),
    "model": (Basket, lambda total, item: total.items.append(item)),
}


@pytest.mark.parametrize(("make", "change"), CHANGES.values(), ids=CHANGES)
def test_a_run_does_not_see_the_items_of_an_earlier_one(make, change):
    reduced = flows.reduce(changing(change), make())
    for items in ([1, 2], [3], []):
        assert reduced(items) == functools.reduce(changing(change), items, make())


async def test_an_async_run_starts_afresh_too():
    async def append(total, item):
        total.append(item)
        return total

    reduced = flows.reduce(append, [])
    assert [await reduced([1]), await reduced([2])] == [[1], [2]]


def test_hashable_parts_stay_themselves():
    lock = threading.Lock()
    house = Account()
    result = flows.reduce(lambda total, _: total, {"locks": [lock], house: 1})([1])
    assert result == {"locks": [lock], house: 1}
    assert flows.reduce(lambda total, item: house.fee + item, house)([1]) == 3


@pytest.mark.parametrize(
    "change",
    [lambda total, item: total.items.append(item), lambda total, _: setattr(total, "a", 1)],
)
def test_a_change_of_a_hashable_accumulator_is_refused(change):
    with pytest.raises(ConfigError, match="has changed its initial Account"):
        flows.reduce(changing(change), Account())([1])


def test_a_change_of_a_private_list_is_refused_although_the_hash_stays():
    class Basket:
        def __init__(self):
            self._items = []

        def __hash__(self):
            return 1

    with pytest.raises(ConfigError, match="has changed its initial Basket"):
        flows.reduce(changing(lambda total, item: total._items.append(item)), Basket())([1])


def test_a_write_to_a_shared_buffer_is_refused():
    with pytest.raises(ConfigError, match="has changed its initial StringIO"):
        flows.reduce(changing(io.StringIO.write), io.StringIO())(["tea"])


IMMUTABLE = {
    "expression": (lambda: column("price"), operator.add),
    "condition": (lambda: column("id") == 0, lambda total, item: total | (column("id") == item)),
    "query": (
        lambda: select(column("id")),
        lambda total, item: total.where(total.selected_columns.id > item),
    ),
    "URL": (lambda: URL("http://shop"), lambda total, item: total / f"{total.host}{item}"),
    "view": (lambda: MappingProxyType({0: 0}), lambda total, item: {**total, item: 0}),
    "view in a list": (lambda: [MappingProxyType({})], lambda total, item: [*total, item]),
    "keys": ({1: 0, 2: 0}.keys, lambda total, item: total & {1, item}),
}


@pytest.mark.parametrize(("make", "step"), IMMUTABLE.values(), ids=IMMUTABLE)
def test_a_read_only_accumulator_gives_what_plain_python_gives(make, step):
    assert str(flows.reduce(step, make())([1, 2])) == str(functools.reduce(step, [1, 2], make()))


def test_a_value_that_has_only_filled_its_cache_may_be_the_result():
    def add_missing(url, name):
        return url if name in url.query else url.update_query({name: "1"})

    assert flows.reduce(add_missing, URL("http://shop/?page=2"))(["page"]).query_string == "page=2"


def test_a_query_that_has_only_filled_its_cache_may_be_the_result():
    def add_missing(query, name):
        return query if name in query.selected_columns else query.add_columns(column(name))

    assert str(flows.reduce(add_missing, select(column("id")))(["id"])) == "SELECT id"
