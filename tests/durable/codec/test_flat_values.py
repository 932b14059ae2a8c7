"""Dataclasses with simple fields are stored and read in a shorter way from the second time on."""

from decimal import Decimal
from typing import Any, Literal

import pytest
from holon_transports import CodecError
from holon_transports.codec import stored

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


@pytest.mark.parametrize("dump", [values.dump, values.dump_command, values.dump_for_callers])
@pytest.mark.parametrize("note", [None, True, -1.5, "größe", 2**63, 2**80, b"x", [1], Order(3)])
def test_the_short_way_gives_the_bytes_of_the_long_one(dump, note):
    dump(Order(1))
    short = [dump(Order(2, note)), dump(Order(note))]
    for order, data in zip((Order(2, note), Order(note)), short, strict=True):
        stored._idle_encoders.clear()
        assert dump(order) == data


def test_a_known_class_needs_no_walk(monkeypatch):
    monkeypatch.delattr("holon_transports.codec.encoder.Encoder.pack")
    assert values.load(values.dump(Order(2, "rush"))) == Order(2, "rush")


@pytest.mark.parametrize(
    ("note", "error", "text"),
    [("\ud800", CodecError, "surrogate"), ("x" * (17 << 20), values.ValueTooLarge, "16 MB")],
    ids=["half a surrogate pair", "too large"],
)
def test_a_known_class_with_a_bad_field_gets_the_usual_error(note, error, text):
    with pytest.raises(error, match=text):
        values.dump(Order(1, note))
    assert values.load(values.dump(Order(1, "fine"))) == Order(1, "fine")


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
