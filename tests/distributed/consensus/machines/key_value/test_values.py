"""Equality of stored values is that of their bytes: what is read and sent back is the same."""

from dataclasses import make_dataclass

from holon_transports.codec import dumps, loads, register_message
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.distributed.consensus.machines import KeyValue
from holon_actors.distributed.consensus.machines.key_value import CompareAndSet, Put
from tests.distributed.examples import some_examples

SIMPLE = st.one_of(
    st.none(), st.booleans(), st.integers(), st.floats(allow_nan=False), st.text(), st.binary()
)
VALUES = st.recursive(
    SIMPLE,
    lambda inner: st.one_of(
        st.lists(inner, max_size=3),
        st.lists(inner, max_size=3).map(tuple),
        st.dictionaries(st.text(max_size=3), inner, max_size=3),
        st.frozensets(st.text(max_size=3), max_size=4),
    ),
    max_leaves=8,
)


@some_examples
@given(VALUES)
def test_a_value_that_was_read_has_the_bytes_that_it_was_stored_as(value):
    packed = dumps(value)
    assert dumps(loads(packed)) == packed


def test_a_stored_value_is_equal_after_its_class_got_another_name_and_a_field() -> None:
    old = register_message(make_dataclass("Tag", ["text"]), name="shop.Tag")
    machine = KeyValue()
    machine.apply(Put("tag", old("new")))
    fields = ["text", ("colour", str, "red")]
    tag = register_message(make_dataclass("Tag", fields), name="sales.Tag", aliases=["shop.Tag"])
    assert not machine.apply(CompareAndSet("tag", tag("old"), 1))
    assert not machine.apply(CompareAndSet("tag", tag("new", "blue"), 1))
    assert machine.apply(CompareAndSet("tag", tag("new"), 1))


def test_a_stored_value_whose_class_has_changed_too_much_is_equal_to_nothing() -> None:
    old = register_message(make_dataclass("Label", ["text"]), name="shop.Label")
    machine = KeyValue()
    machine.apply(Put("label", old("new")))
    label = register_message(make_dataclass("Label", ["number"]), name="shop.Label")
    assert not machine.apply(CompareAndSet("label", label("new"), 1))
