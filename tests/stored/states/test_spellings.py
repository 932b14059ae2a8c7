"""Two spellings of one type behave alike."""

from collections.abc import Hashable
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Final, Literal, NewType, TypeAliasType

import pytest
from holon_transports.codec.classes.own_fields import OwnFields
from holon_transports.codec.registry import hinted_classes
from pydantic import AfterValidator, BaseModel, Field, create_model

from holon_actors import ActorRef, WireName, flow
from holon_actors.durable import StateUnreadable
from holon_actors.persistence.codec.unions import classes_in_unions
from holon_actors.stored.core.default_states import is_marked_as_default, mark_as_default
from holon_actors.stored.sql.column_types import find_type
from holon_actors.stored.states.immutables import find_mutable_hint
from holon_actors.stored.states.stored_fields import plain_state
from holon_actors.util.values.secret_types import MASK
from tests.stored.states.test_state_format import holding, kind, read, stored
from tests.support.last_release import THIS_VERSION

type Same[T] = T

SPELLINGS = {
    "plain": lambda hint: hint,
    "alias": lambda hint: TypeAliasType("Name", hint),
    "alias of an alias": lambda hint: TypeAliasType("Name", TypeAliasType("Inner", hint)),
    "generic alias": lambda hint: Same[hint],
    "new type": lambda hint: NewType("Name", hint),
    "annotated alias": lambda hint: Annotated[TypeAliasType("Name", hint), "a note"],
}


@pytest.fixture(params=SPELLINGS)
def spell(request):
    return SPELLINGS[request.param]


@dataclass
class Deposit:
    cents: int


@dataclass
class Withdrawal:
    cents: int


class Basket(BaseModel):
    items: "Annotated[list[Item], WireName('lines')]" = []


@dataclass
class Item:
    name: str


def test_a_stored_value_gets_the_new_type_of_its_field(spell):
    data = stored(holding(spell(float)), value=2.5)
    assert type(read(holding(spell(Decimal)), data).value) is Decimal


def test_a_stored_value_that_the_new_type_lacks_is_refused(spell):
    data = stored(holding(spell(Literal["payed"])), value="payed")
    with pytest.raises(StateUnreadable):
        read(holding(spell(Literal["paid"])), data)


def test_a_wire_name_is_found(spell):
    data = stored(kind(make_dataclass("State", [("total", int, 0)])), total=7)
    hint = spell(Annotated[int, WireName("total")])
    assert read(kind(make_dataclass("State", [("cents", hint, 0)])), data).cents == 7


def test_a_field_opens_that_was_stored_before_its_wire_name_counted(spell):
    def make_codec(hint):
        inner = make_dataclass("Inner", [("cents", hint, 0)], module=__name__)
        fields = [("cents", hint, 0), ("inner", inner, field(default_factory=inner))]
        return kind(make_dataclass("State", fields)), inner

    codec, inner = make_codec(int)
    data = stored(codec, cents=7, inner=inner(8))
    codec, _ = make_codec(spell(Annotated[int, WireName("total")]))
    state = read(codec, data)
    assert (state.cents, state.inner.cents) == (7, 8)


def test_a_time_does_not_make_a_read_store_its_key(spell):
    now = field(default_factory=lambda: datetime.now(UTC))
    codec = kind(make_dataclass("State", [("at", spell(datetime), now)]))
    assert not codec.defaults.are_in_new_state


def test_a_column_has_its_type(spell):
    assert find_type(spell(list[str])) == "jsonb"
    assert find_type(Final[spell(int)]) == "bigint"


def test_the_classes_of_a_union_tell_two_inputs_apart(spell):
    order = make_dataclass("Order", [("change", spell(Deposit | Withdrawal))])

    def book(order): ...

    book.__annotations__ = {"order": order}
    assert classes_in_unions(flow(book)) == {Deposit, Withdrawal}


def test_a_change_within_a_recursive_alias_is_noticed():
    def make_tree(leaf):
        type Tree = leaf | list[Tree]
        return Tree

    data = stored(holding(make_tree(float)), value=[2.5])
    assert repr(read(holding(make_tree(Decimal)), data).value) == "[Decimal('2.5')]"


@pytest.mark.parametrize("spelling", ["alias", "generic alias", "new type"])
def test_a_new_spelling_does_not_validate_a_value_again(spelling):
    spell = SPELLINGS[spelling]
    hashed = Annotated[str, AfterValidator(str.swapcase)]
    for before, after in [(hashed, spell(hashed)), (spell(hashed), hashed)]:
        assert read(holding(after), stored(holding(before), value="a")).value == "a"


def test_the_second_checksum_is_found_among_all_other_notes(spell):
    def make_codec(money):
        hidden = Field(0, repr=False)
        lists = dict.fromkeys(["first", "second"], (list[int], []))
        return kind(create_model("State", **lists, unset=(int, 0), price=(spell(money), hidden)))

    shared = [1]
    data = mark_as_default(stored(make_codec(float), first=shared, second=shared, price=2.5))
    assert is_marked_as_default(data)
    assert plain_state(data)["price"] == MASK
    state = read(make_codec(Decimal), data)
    assert state.first is state.second
    assert type(state.price) is Decimal


def test_a_state_without_an_alias_has_no_second_checksum():
    assert b"meant/1" not in stored(holding(list[float]), value=[2.5])


def test_a_wire_name_counts_in_a_model_that_awaits_a_later_class():
    assert OwnFields(Basket).wire_names == {"items": "lines"}
    assert Item in hinted_classes([Basket])


def test_the_argument_of_a_reference_and_the_bound_of_a_variable_may_be_mutable(spell):
    @dataclass(frozen=True)
    class Box[T: Hashable]:
        content: T

    assert find_mutable_hint(spell(tuple[ActorRef[Deposit], Box[int]]), "entries") is None
    assert find_mutable_hint(spell(tuple[Deposit]), "entries") == "Deposit in entries"


@pytest.mark.system
def test_the_last_release_and_this_one_take_turns_at_hints_with_aliases(previous_release, tmp_path):
    store = str(tmp_path / "logins.db")
    for release in (previous_release, THIS_VERSION) * 2:
        printed = release.run("tests.stored.states.aliased_logins", store)
    assert printed.split() == ["a0", "a1", "a2", "a3"] * 3
