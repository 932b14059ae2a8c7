"""Dataclasses with simple fields, which are decoded in a shorter way from the second time on."""

from decimal import Decimal
from typing import Any, Literal

import pytest
from holon_transports import CodecError

from holon_actors import message
from holon_actors.persistence.codec import values


@message(name="flat.Order")
class Order:
    amount: int
    note: Any = None


@message(name="flat.Switch")
class Switch:
    to: Literal["up"] | None


@pytest.fixture(autouse=True)
def _known() -> None:
    for each in (Order(1), Switch(None), Switch("up")):
        assert values.load(values.dump(each)) == each


def test_a_known_class_needs_no_decoder(monkeypatch):
    data = values.dump(Order(2, "rush"))
    monkeypatch.delattr("holon_transports.codec.stored._objects_of")
    assert values.load(data) == Order(2, "rush")


@pytest.mark.parametrize(
    "note", [True, 1.5, b"\xa1+\x90\x92\x01", 2**80, (1, 2), {1: 2}, Decimal(1), Order(3)]
)
def test_each_field_keeps_its_type(note):
    for order in (Order(1, note), Order(note)):
        assert repr(values.load(values.dump(order))) == repr(order)


def test_a_reader_without_classes_still_gets_a_dict():
    assert values.load_untyped(values.dump(Order(1))) == {"amount": 1, "note": None}


def test_a_value_of_an_older_class_is_read_by_the_names_of_its_fields():
    data = values.dump(Order(1, 2)).replace(b"\xa6amount\xa4note", b"\xa4note\xa6amount")
    assert [values.load(data) for _ in range(3)] == [Order(2, 1)] * 3


def test_damaged_values_and_those_that_no_longer_fit_are_rejected():
    order, switch = values.dump(Order(1)), values.dump(Switch("up"))
    retyped = order.replace(b"\x93\x01\xc0", b"\x93\xa1x\xc0")
    for data in (order[:-1], order + b"\x01", retyped, switch.replace(b"up", b"no")) * 2:
        with pytest.raises(CodecError):
            values.load(data)
