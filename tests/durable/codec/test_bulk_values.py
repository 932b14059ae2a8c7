"""Lists of rows and of flat records, which are checked, stored and digested as a whole."""

from dataclasses import dataclass, make_dataclass
from typing import Any, NamedTuple

import msgpack
import pytest
from holon_transports import CodecError
from holon_transports.codec import Limits, dumps, loads, register_message
from pydantic import BaseModel

from holon_actors import message
from holon_actors.persistence.codec import ValueTooLarge, value_digest, values
from tests.support.profiling import profiling


@dataclass
class BulkLine:
    sku: str
    quantity: int


class BulkModel(BaseModel):
    sku: str
    quantity: int


class BulkTuple(NamedTuple):
    sku: str
    quantity: int


@message(name="bulk.Report")
class Report:
    rows: list[dict[str, int | str]]


KINDS = [dict, BulkLine, BulkModel, BulkTuple]


@pytest.fixture(autouse=True)
def _allowed():
    values.allow_type(BulkLine | BulkModel | BulkTuple)


def lines(kind, count):
    return [kind(sku=f"sku-{number}", quantity=number) for number in range(count)]


def calls_of(function, argument):
    """Return the number of calls of Python and C functions, once the caches are filled."""
    function(argument)
    events = []
    with profiling(lambda frame, event, _: events.append(event)):
        function(argument)
    return events.count("call") + events.count("c_call")


def calls_for_each_item(function, prepare):
    return (calls_of(function, prepare(200)) - calls_of(function, prepare(100))) / 100


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("function", [values.dump, values.dump_for_callers, value_digest])
def test_storing_and_digesting_take_no_call_for_each_item(function, kind):
    assert calls_for_each_item(function, lambda count: lines(kind, count)) < 0.5


@pytest.mark.parametrize(
    ("kind", "calls_max"), [(dict, 0.5), (BulkLine, 4), (BulkModel, 5), (BulkTuple, 8)]
)
@pytest.mark.parametrize("load", [values.load, values.load_for_caller])
def test_loading_takes_few_calls_for_each_item(load, kind, calls_max):
    assert calls_for_each_item(load, lambda count: values.dump(lines(kind, count))) < calls_max


def test_typed_rows_in_a_message_take_no_call_for_each_row():
    def send(report):
        assert loads(dumps(report)) == report

    assert calls_for_each_item(send, lambda count: Report(lines(dict, count))) < 0.5


def test_one_cell_of_another_type_is_rejected_by_the_receiver():
    rows = [*lines(dict, 10), {"sku": 1.5}]
    with pytest.raises(CodecError, match="rows"):
        loads(dumps(Report(rows)))


def test_one_key_of_a_subclass_of_str_is_rejected():
    class Name(str):
        __slots__ = ()

    with pytest.raises(CodecError, match="would arrive as a plain str"):
        values.dump([*lines(dict, 10), {Name("sku"): 1}])


@pytest.mark.parametrize(
    ("limits", "rows", "reason"),
    [
        (Limits(depth_max=1), [{"a": 1}], "depth_max"),
        (Limits(items_max=2), [{"a": 1, "b": 2, "c": 3}], "items_max|max_map_len"),
    ],
)
def test_the_limits_hold_for_rows_at_both_ends(limits, rows, reason):
    with pytest.raises(CodecError, match=reason):
        dumps(rows, limits=limits)
    with pytest.raises(CodecError, match=reason):
        loads(dumps(rows), limits=limits)


def test_rows_with_more_cells_in_all_than_one_container_may_have_are_sent():
    limits = Limits(items_max=4)
    assert loads(dumps(lines(dict, 4), limits=limits), limits=limits) == lines(dict, 4)


@pytest.mark.parametrize("cell", [msgpack.ExtType(1, b""), msgpack.Timestamp(1)])
def test_a_received_row_holds_no_object_of_msgpack(cell):
    with pytest.raises(CodecError):
        loads(msgpack.packb([0, [{"a": 1}, {"a": cell}]]))


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_list_that_repeats_a_large_string_is_rejected_before_it_is_packed(kind):
    with pytest.raises(ValueTooLarge):
        values.dump([kind(sku="x" * 2**20, quantity=1)] * 2**20)


def test_stored_records_are_checked_against_the_hints_of_today():
    def define(hint: Any) -> type:
        cls = make_dataclass("Retyped", [("size", hint)])
        cls.__module__ = __name__
        return register_message(cls, name="bulk.Retyped")

    data = values.dump(list(map(define(int | str), [1, 2, 3, "large"])))
    assert values.load(data)[-1].size == "large"
    today = define(int)
    with pytest.raises(CodecError, match="int is declared, but the stored value is a str"):
        values.load(data)
    assert values.load_for_caller(data) == [today(1), today(2), today(3), {"size": "large"}]


def test_a_damaged_record_among_others_is_an_error():
    data = values.dump(lines(BulkLine, 5))
    of_another_class = data.replace(b"\x01\xa5sku-3", b"\x07\xa5sku-3")
    with pytest.raises(CodecError, match="not defined"):
        values.load(of_another_class)


def nested_rows(count):
    return [{"id": number, "tags": ["a", "b"], "to": {"zip": [number]}} for number in range(count)]


@pytest.mark.parametrize(("dump", "load"), [(values.dump, values.load), (dumps, loads)])
def test_rows_with_lists_and_dicts_take_no_call_for_each_item(dump, load):
    assert load(dump(nested_rows(5))) == nested_rows(5)
    assert calls_for_each_item(lambda rows: load(dump(rows)), nested_rows) < 0.5


@pytest.mark.parametrize(("dump", "load"), [(values.dump, values.load), (dumps, loads)])
@pytest.mark.parametrize("odd", [(1, 2), {1}, b"x", bytearray(b"x"), 2**70, {1: "a"}, {(1,): 2}])
def test_a_value_deep_in_a_row_keeps_its_type(dump, load, odd):
    rows = nested_rows(5)
    rows[3]["to"]["zip"].append(odd)
    assert repr(load(dump(rows))) == repr(rows)


@pytest.mark.parametrize("dump", [values.dump, dumps])
def test_a_row_that_contains_itself_is_rejected(dump):
    rows = nested_rows(5)
    rows[0]["tags"].append(rows[0])
    with pytest.raises(CodecError):
        dump(rows)
