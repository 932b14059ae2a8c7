"""Iterators and files in all kinds of containers, and items that their iterator changes."""

import asyncio
import io
import itertools
from argparse import Namespace
from collections import ChainMap, UserDict, UserList, deque
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from types import MappingProxyType, SimpleNamespace
from typing import Any
from urllib.request import Request

import pytest
from pydantic import BaseModel
from starlette.datastructures import UploadFile

from holon_actors import Engine, ErrorRecovery, FlowInputError, flow, flows
from tests.flows.test_read_once import COMPOSITIONS, LINES, awaited, failing_once, lines


class Batch:
    def __init__(self, rows):
        self.rows, self.name = rows, "batch"

    def title(self):
        return self.name.title()


class Slotted:
    __slots__ = ("rows", "unset")

    def __init__(self, rows):
        self.rows = rows


class Cached:
    def __init__(self, rows):
        self.rows, self.seen = rows, []

    def __iter__(self):
        self.seen += self.rows
        return iter(self.seen)


class Rows:
    def __init__(self, rows):
        self.rows, self.name, self.columns = rows, "rows", []

    def __iter__(self):
        return (row for row in self.rows)

    def __getattr__(self, name):
        return getattr(self.rows, name)

    def title(self):
        return self.name.title()


class Progress:
    def __init__(self, rows):
        self.rows, self.done = rows, 0

    def __iter__(self):
        for row in self.rows:
            self.done += 1
            yield row


class Open(BaseModel, extra="allow"):
    pass


def first(container):
    return next(iter(container))


def reader_of(inside):
    return lambda value: [*inside(value)]


CONTAINERS = {
    "deque": (lambda rows: deque([1, rows], maxlen=2), lambda value: value[1]),
    "set": (lambda rows: {rows}, first),
    "frozenset": (lambda rows: frozenset({rows}), first),
    "values": (lambda rows: {"a": rows}.values(), first),
    "items": (lambda rows: {"a": rows}.items(), lambda value: first(value)[1]),
    "proxy": (lambda rows: MappingProxyType({"a": rows}), lambda value: value["a"]),
    "UserDict": (lambda rows: UserDict(a=rows), lambda value: value["a"]),
    "UserList": (lambda rows: UserList([rows]), first),
    "ChainMap": (lambda rows: ChainMap({}, {"a": rows}), lambda value: value["a"]),
    "namespace": (lambda rows: SimpleNamespace(rows=rows), lambda value: value.rows),
    "arguments": (lambda rows: Namespace(rows=rows), lambda value: value.rows),
    "extra field": (lambda rows: Open(rows=rows), lambda value: value.rows),
    "slots": (Slotted, lambda value: value.rows),
    "iterable": (Rows, iter),
}


@pytest.mark.parametrize("name", COMPOSITIONS)
@pytest.mark.parametrize("make", [lines, lambda: iter(LINES), lambda: io.BytesIO(b"".join(LINES))])
async def test_each_reader_gets_all_of_an_input_in_any_container(name, make):
    recovery = ErrorRecovery(delay=0) if name == "engine" else None
    async with Engine(error_recovery=recovery) as engine:
        for kind, (around, inside) in CONTAINERS.items():
            made = COMPOSITIONS[name](reader_of(inside), awaited)
            assert await engine.execute(made, around(make())) == LINES, kind


@pytest.mark.parametrize("around", [deque, lambda parts: [*map(Slotted, parts)], set])
def test_an_iterator_behind_much_data_in_such_a_container_reaches_each_branch(around):
    def read(parts):
        found = (getattr(each, "rows", each) for each in parts)
        return [[*each] for each in found if type(each) is not int]

    assert flows.parallel([read, read])(around([*range(3000), lines()])) == [[LINES]] * 2


def test_an_iterator_that_a_container_has_twice_stays_one():
    pairs = flows.retry(failing_once(lambda both: [*zip(*both, strict=True)]), delay=0)
    assert pairs([(each for each in "abcd")] * 2) == [("a", "b"), ("c", "d")]


class Parser:
    def __init__(self, text):
        self.file = io.StringIO(text)

    def line(self):
        return self.file.readline().strip()


def test_an_object_keeps_its_place_in_a_file_that_its_methods_use():
    parser = Parser("header\nrow\n")
    assert flows.tap(id)(parser) is parser
    assert (flows.tap(Parser.line) | Parser.line)(parser) == "row"


def within_itself(rows):
    parent = {"rows": rows}
    parent["child"] = {"parent": parent}
    return parent


@pytest.mark.parametrize(
    ("around", "inside"),
    [
        (lambda rows: {rows: "name"}, first),
        (Batch, lambda value: value.rows),
        (lambda rows: Batch([Slotted(rows)]), lambda value: value.rows[0].rows),
        (lambda rows: Batch(Batch(Batch(rows))), lambda value: value.rows.rows.rows),
        (Progress, iter),
        (closing, lambda value: value.thing),
        (partial(Request, "http://127.0.0.1:1"), lambda value: value.data),
        (lambda rows: lambda: rows, lambda value: value()),
        (lambda rows: partial(iter, rows), lambda value: value()),
        (lambda rows: [rows.__iter__], lambda value: value[0]()),
    ],
)
def test_an_iterator_that_cannot_be_replaced_is_shared_as_in_plain_python(caplog, around, inside):
    assert flows.parallel([reader_of(inside)] * 2)(around(lines())) == [LINES, []]
    assert not caplog.messages


def test_a_container_that_contains_itself_leads_each_branch_to_its_own_iterator():
    read = reader_of(lambda value: value["child"]["parent"]["rows"])
    assert flows.parallel([read, read])(within_itself(lines())) == [LINES, LINES]


def test_an_object_that_keeps_its_own_items_has_each_once():
    assert flows.parallel([list, list])(Cached(lines())) == [LINES, LINES]
    assert flows.retry(failing_once(list), delay=0)(Cached(lines())) == LINES


async def test_each_attempt_and_branch_reads_all_of_an_upload_of_starlette():
    sizes = []

    async def store(upload):
        sizes.append(len(await upload.read()))
        if len(sizes) == 1:
            raise ConnectionError

    for made in (flows.retry(store, delay=0), flows.parallel([store, store])):
        await made(UploadFile(io.BytesIO(b"content")))
    assert sizes == [7] * 4


def test_an_object_whose_read_takes_the_next_value_goes_on_in_a_retry():
    class Sensor:
        def __init__(self):
            self.values = iter([0, 0, 4])

        def read(self):
            return next(self.values)

    assert flows.retry(lambda sensor: 1 / sensor.read(), delay=0)(Sensor()) == 0.25


def test_an_iterable_that_also_hands_out_single_items_gives_each_once():
    class Pool(Rows):
        def take(self):
            return next(self.rows)

    assert flows.parallel([Pool.take] * 2)(Pool(iter(range(9)))) == [0, 1]


class Restarting:
    def __iter__(self):
        self.left = [*LINES]
        return self

    def __next__(self):
        if not self.left:
            raise StopIteration
        return self.left.pop(0)


@pytest.mark.parametrize("around", [lambda rows: rows, Rows])
def test_an_iterator_that_restarts_is_read_whole_each_time(around):
    assert flows.parallel([list, list])(around(Restarting())) == [LINES] * 2
    assert flows.retry(lambda rows: [*rows, *rows])(around(Restarting())) == LINES * 2


def test_an_iterator_that_delegates_goes_on_after_its_first_item():
    class Delegating(Batch):
        def __iter__(self):
            return self.rows

        def __next__(self):
            return next(self.rows)

    made = flows.parallel([lambda rows: [next(rows), *rows], list])
    assert made(Delegating(lines())) == [LINES] * 2


def test_a_reader_whose_iterator_a_later_one_has_closed_fails():
    kept = []
    (flows.tap(lambda rows: kept.append((rows, next(rows)))) | (lambda rows: rows.close()))(lines())
    with pytest.raises(FlowInputError):
        next(kept[0][0])


def test_a_generator_that_attempts_close_is_closed_after_the_last_one():
    given = Slotted(rows := lines())

    def read(given):
        line = next(given.rows)
        given.rows.close()
        return line

    assert flows.retry(failing_once(read), delay=0)(given) == LINES[0]
    assert given.rows is rows
    assert rows.gi_frame is None


def test_an_attempt_closes_the_generator_of_an_iterable_that_can_be_closed():
    class Closing(Rows):
        def close(self):
            self.rows.close()

    flows.retry(Closing.close)(given := Closing(lines()))
    assert given.rows.gi_frame is None


def test_a_finite_iterator_over_an_endless_one_reaches_each_branch():
    given = Slotted(map(pow, [1, 2, 3], itertools.repeat(2)))
    assert flows.parallel([lambda given: [*given.rows]] * 2)(given) == [[1, 4, 9]] * 2


def numbers():
    number = 0
    while True:
        yield (number := number + 1)


@pytest.mark.parametrize("around", [Slotted, Rows])
@pytest.mark.parametrize(
    "make",
    [numbers, lambda: (each for each in itertools.count(1)), lambda: map(int, itertools.count(1))],
)
def test_branches_share_an_endless_source_of_ids_in_an_object(around, make):
    assert flows.parallel([lambda given: next(given.rows)] * 2)(around(make())) == [1, 2]


def test_branches_share_an_object_with_methods_although_it_has_a_file(caplog):
    batch = Batch(io.StringIO("unread"))
    assert flows.parallel([id, id])(batch) == [id(batch)] * 2
    assert not caplog.messages


def test_a_lazy_proxy_is_not_evaluated():
    class Lazy:
        __class__ = property(lambda proxy: pytest.fail("evaluated"))

        def __getattr__(self, name):
            pytest.fail("evaluated")

    given = {"user": (user := Lazy()), "rows": lines()}
    user.setup = list
    assert flows.parallel([lambda value: value["user"] is user] * 2)(given) == [True, True]


@pytest.mark.parametrize("make", [lines, lambda: iter(LINES)])
def test_a_branch_may_take_or_replace_its_iterator(make):
    def take(value):
        return [*value.pop("rows")]

    def replace(value):
        value["rows"] = (row for row in value["rows"])
        return take(value)

    assert flows.parallel([replace, take, take])({"rows": make()}) == [LINES] * 3


def test_branches_share_the_counter_of_an_object(caplog):
    def number(batch):
        return next(batch.rows)

    assert flows.parallel([number, number])(Slotted(itertools.count())) == [0, 1]
    assert not caplog.messages


@dataclass
class Order:
    rows: Any
    count: int = 0
    last: Any = None


@pytest.mark.parametrize("as_", [lambda function: function, awaited], ids=["sync", "async"])
@pytest.mark.parametrize(
    "make", [Order, lambda rows: SimpleNamespace(rows=rows), lambda rows: {"rows": rows, "old": 1}]
)
async def test_what_branches_change_beside_an_iterator_reaches_the_caller(make, as_):
    def fields(value):
        return value if type(value) is dict else vars(value)

    def count(value):
        fields(value).pop("old", None)
        fields(value)["count"] = len([*fields(value)["rows"]])

    def last(value):
        fields(value)["last"] = [*fields(value)["rows"]][fields(value)["count"] - 1]

    given = make(rows := lines())
    await (flows.sleep(0) | flows.parallel([as_(count), last]))(given)
    assert fields(given).items() >= {"rows": rows, "count": 3, "last": LINES[-1]}.items()
    assert "old" not in fields(given)


@pytest.mark.parametrize(("make", "add"), [(list, "append"), (deque, "append"), (set, "add")])
async def test_branches_that_run_at_the_same_time_each_add_to_their_input(make, add):
    def adding(number):
        async def run(parts):
            await asyncio.sleep(0)
            getattr(parts, add)(number)

        return run

    given = make([rows := lines()])
    await flows.parallel([adding(1), adding(2)])(given)
    assert given == make([rows, 1, 2])


def test_items_that_share_a_constant_or_that_a_reader_changes_are_given_again():
    def mark(pairs):
        return [row.setdefault("seen", settings["by"]) for row, settings in pairs]

    settings = {"by": "first"}
    assert flows.parallel([mark, mark])(({}, settings) for _ in range(3)) == [["first"] * 3] * 2


@pytest.mark.parametrize("inner", [flows.retry, lambda f: flows.parallel([f, id]) | first])
def test_an_iterator_advances_when_a_composition_within_an_attempt_reads_it(inner):
    take = inner(flow(lambda rows: next(rows)))
    assert flows.retry(lambda rows: [take(rows) for _ in LINES])(lines()) == LINES


def test_an_attempt_that_has_wrapped_its_iterator_is_not_repeated():
    def count(value):
        value["rows"] = filter(None, value["rows"])
        return len([*value["rows"]])

    with pytest.raises(ConnectionError, match="has put another in its place"):
        flows.retry(failing_once(count), delay=0)({"rows": lines()})


async def test_the_changes_of_a_branch_that_is_a_generator_reach_the_caller():
    def counted(order):
        for row in order.rows:
            order.count += 1
            yield row

    async def last(order):
        for row in order.rows:
            order.last = row
            yield row

    items, later = flows.parallel([counted, last])(order := Order(lines()))
    assert [*items] == [item async for item in later] == LINES
    assert (order.count, order.last) == (3, LINES[-1])


async def test_a_reader_may_change_its_items_while_an_async_generator_waits():
    async def rows():
        for number in range(3):
            await asyncio.sleep(0)
            yield {"number": number}

    async def mark(items):
        loop = asyncio.get_running_loop()
        return [loop.call_soon(row.setdefault, "seen") and row["number"] async for row in items]

    assert await (flows.tap(mark) | mark)(rows()) == [0, 1, 2]


def test_a_dict_that_wraps_its_values_keeps_all_its_files():
    structures = pytest.importorskip("django.utils.datastructures")

    def read(files):
        return [each.read() for each in files.getlist("a")]

    files = structures.MultiValueDict({"a": [io.StringIO("1"), io.StringIO("2")]})
    assert flows.parallel([read, read])(files) == [["1", "2"]] * 2
