"""The search for iterators and files is complete, and its cost follows the work."""

import gc
import io
import weakref
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import BaseModel

from holon_actors import flow, flows
from holon_actors.flows.read_once import search as search_module
from tests.flows.test_read_once import LINES, Box, lines
from tests.support.profiling import profiling


@dataclass
class Line:
    sku: str
    quantity: int


@dataclass
class Order:
    created: datetime
    note: str | None
    lines: list[Line]


class LineModel(BaseModel):
    sku: str
    quantity: int


class OrderModel(BaseModel):
    created: datetime
    note: str | None
    lines: list[LineModel]


def calls_in(function, value):
    """Return the number of Python and C functions that a second call runs."""
    events = []
    function(value)
    with profiling(lambda _frame, event, _argument: events.append(event)):
        function(value)
    return events.count("call") + events.count("c_call")


def guarded(hint):
    @flow
    def echo(value: hint):
        return value

    return flows.tap(echo) | echo.retry(3) | flows.parallel([echo, echo])


@pytest.mark.parametrize(("order", "line"), [(Order, Line), (OrderModel, LineModel)])
def test_a_typed_order_takes_at_most_twice_the_calls_of_an_integer(order, line):
    order_lines = [line(sku="tea", quantity=number) for number in range(20)]
    value = order(created=datetime.now(UTC), note=None, lines=order_lines)
    assert calls_in(guarded(order), value) <= 2 * calls_in(guarded(int), 1)


def test_the_rows_that_hints_describe_are_not_searched():
    checked = guarded(list[Line])
    few = calls_in(checked, [Line("tea", 1) for _ in range(30)])
    assert calls_in(checked, [Line("tea", 1) for _ in range(3_000)]) <= few


def test_an_argument_or_a_field_is_checked_although_its_hint_is_plain():
    def of_argument(rows: list[bytes], name: str):
        return list(rows)

    def of_field(order: Order):
        return list(order.lines)

    assert flows.parallel([of_argument] * 2)(lines(), "name") == [LINES] * 2
    assert flows.parallel([of_field] * 2)(Order(datetime.now(UTC), None, lines())) == [LINES] * 2


def test_the_file_that_a_subclass_adds_to_a_plain_struct_is_found():
    @dataclass
    class Note:
        text: str

    @dataclass
    class Attachment(Note):
        file: Any

    def read(notes):
        return notes[0].file.read()

    read.__annotations__["notes"] = list[Note]
    assert flows.parallel([read, read])([Attachment("a", io.StringIO("b"))]) == ["b", "b"]


def test_a_dataclass_may_have_a_field_that_is_named_as_the_settings_of_a_model():
    @dataclass
    class Training:
        rows: Any
        model_config: str = "small"

    assert flows.parallel([lambda run: list(run.rows)] * 2)(Training(lines())) == [LINES] * 2


@pytest.fixture
def costs(monkeypatch):
    """The numbers of values that searches have looked at, with frequent checkpoints."""
    tables = search_module._Tables()
    note = tables.note
    noted = []

    def noting(findings, cost):
        noted.append(cost)
        note(findings, cost)

    monkeypatch.setattr(tables, "note", noting)
    monkeypatch.setattr(search_module, "_tables", tables)
    monkeypatch.setattr(search_module, "_CHECKPOINT", 50_000)
    gc.disable()
    yield noted
    gc.enable()
    if tables._release in gc.callbacks:
        gc.callbacks.remove(tables._release)


@pytest.mark.parametrize("make", [list, dict.fromkeys])
@pytest.mark.parametrize(
    "run",
    [
        flows.filter(bool),
        flows.map(flows.tap(len)),
        lambda rows: flows.parallel([list, list])(row for row in rows),
    ],
    ids=["filter", "tap", "replay"],
)
def test_a_table_that_all_items_share_is_not_searched_for_each(costs, caplog, run, make):
    table = make(range(10_000))
    run([(number, table) for number in range(100)])
    assert sum(costs) < 15 * len(table)
    assert not caplog.messages


@pytest.mark.slow
def test_a_graph_is_not_searched_for_each_of_its_nodes(costs):
    nodes = [{}]
    for _ in range(1_000):
        nodes.append({"previous": nodes[-1]})
    flows.filter(bool)(nodes[::-1])
    assert sum(costs) < 2_500 * len(nodes)


def used_table(make, times):
    table = make(range(10_000))
    for _ in range(times):
        flows.tap(len)(table)
    return table


@pytest.mark.parametrize("make", [list, dict.fromkeys])
def test_an_iterator_that_replaces_a_value_in_a_table_reaches_each_reader(costs, make):
    table = used_table(make, 7)
    table[2_000] = lines()
    assert flows.parallel([lambda given: list(given[2_000])] * 2)(table) == [LINES, LINES]


@pytest.mark.parametrize("make", [list, dict.fromkeys])
def test_an_iterator_that_is_appended_to_a_constant_table_reaches_each_reader(costs, make):
    table = used_table(make, 20)
    assert costs[-1] < 100
    if make is list:
        table.append(lines())
    else:
        table[10_000] = lines()
    both = flows.parallel([lambda given: list(given[10_000])] * 2)
    assert (flows.tap(both) | both)(table) == [LINES, LINES]


@pytest.mark.slow
def test_a_constant_table_is_not_kept_alive(costs):
    table = used_table(lambda numbers: [Box(0), *numbers], 20)
    first = weakref.ref(table[0])
    del table
    gc.collect()
    assert first() is None
