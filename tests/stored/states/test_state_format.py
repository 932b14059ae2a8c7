"""The stored form of an entity's state, with the types of users and through changes of them."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, Flag, auto
from types import new_class
from typing import Any, Generic, NamedTuple, TypeVar
from uuid import UUID

import pydantic
import pytest
from holon_transports import CodecError
from pydantic import BaseModel, ConfigDict, Field, PrivateAttr, field_validator

from holon_actors import ConfigError, StoredActor
from holon_actors.durable import DurableEngine, Entity, EntityRef, StateUnreadable
from holon_actors.persistence.rows.entity_layouts import Name
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.stored.states.stored_fields import plain_state

T = TypeVar("T")
NAME = Name("Cart", "c")


def kind(state_class, upgrade=None):
    members = {}
    if upgrade:
        members["upgrade"] = classmethod(lambda cls, state, version: upgrade(state))
    options = {"version": 2 if upgrade else 1}
    return make_codec(
        new_class("Cart", (Entity[state_class],), options, lambda b: b.update(members))
    )


def holding(hint, upgrade=None):
    """Return an entity type whose state has the fields `n` and `value`."""
    return kind(make_dataclass("State", [("n", int, 0), ("value", hint, None)]), upgrade)


def stored(of, **fields):
    state = of.new_state().state
    for name, value in fields.items():
        object.__setattr__(state, name, value)
    return of.dump(state, {})


def read(of, data):
    return of.load(NAME, data, 1).state


@dataclass(frozen=True, slots=True)
class Cat:
    name: str = ""


@dataclass(frozen=True)
class Dog:
    name: str = ""
    friend: Dog | None = None


class Color(Enum):
    RED = auto()
    BLUE = auto()


class Access(Flag):
    READ = auto()
    WRITE = auto()


class Point(NamedTuple):
    x: int
    y: int


class Person(BaseModel):
    full_name: str = Field("", alias="fullName")
    born: date | None = None


class Page(BaseModel, Generic[T]):
    items: list[T] = []


@dataclass
class Box(Generic[T]):
    items: list[T] = field(default_factory=list)


VALUES = [
    (int, 2**70),
    (int, -(2**63)),
    (bytes, b"\x01\x00"),
    (str, "\0é"),
    (float, float("inf")),
    (Decimal, Decimal("1.10")),
    (tuple[datetime, timedelta], (datetime(2026, 1, 1, tzinfo=UTC), timedelta(1))),
    (list[Cat | Dog], [Dog("a", Dog("b")), Cat("a")]),
    (set[Cat | Dog], {Cat("a"), Dog("b"), Cat("c")}),
    (frozenset[Color], frozenset(Color)),
    (Access, Access.READ | Access.WRITE),
    (dict[Cat, Color], {Cat("a"): Color.BLUE}),
    (dict[tuple[int, int], UUID], {(1, 2): UUID(int=1)}),
    (dict[int, Point], {1: Point(1, 2)}),
    (Any, {"pet": Cat("a"), 1: {2}}),
    (list[EntityRef], [EntityRef("Account", "ada")]),
    (Person, Person(fullName="Ada")),
    (Page[Person], Page[Person](items=[Person(fullName="Ada")])),
    (Box[Cat], Box([Cat("a")])),
    (deque[int], deque([1], maxlen=3)),
    (Counter[str], Counter("aab")),
    (OrderedDict[str, int], OrderedDict(b=1, a=2)),
    (defaultdict[str, list[int]], defaultdict(list, a=[1])),
    (dict[str, list[Cat]], defaultdict(list, a=[Cat("a")])),
    (dict[str, int], Counter("aab")),
]


@pytest.mark.parametrize(("hint", "value"), VALUES, ids=lambda each: type(each).__name__)
def test_a_value_survives_its_own_code_older_code_a_wider_hint_and_an_upgrade(hint, value):
    holding(Cat)  # allows it where the hint is Any
    own, older = holding(hint), kind(make_dataclass("Older", [("n", int, 0)]))
    data = stored(own, value=value)
    rewritten = older.dump(*older.load(NAME, data, 1))
    assert own.dump(*own.load(NAME, rewritten, 1)) == data
    for reader in (own, holding(hint | Point), holding(hint, lambda state: state | {"n": 1})):
        found = read(reader, data).value
        assert (found, type(found)) == (value, type(value))
    assert list(plain_state(data)) == ["n", "value"]


@pytest.mark.parametrize(("hint", "value"), VALUES)
def test_a_value_keeps_its_classes_if_an_upgrade_renames_its_field(hint, value):
    holding(Cat)  # allows it where the hint is Any
    renamed = kind(make_dataclass("State", [("new", hint, None)]), lambda s: {"new": s["value"]})
    found = read(renamed, stored(holding(hint), value=value)).new
    assert (found, type(found)) == (value, type(value))


def test_a_replaced_class_is_not_taken_for_another_one_with_the_same_fields():
    pending, paid, settled = (make_dataclass(name, []) for name in ("Pending", "Paid", "Settled"))
    old, new = holding(list[pending | paid]), holding(list[pending | settled])
    assert read(new, stored(old, value=[pending()])).value == [pending()]
    with pytest.raises(StateUnreadable, match="Paid would become another class"):
        read(new, stored(old, value=[paid()]))


@pytest.mark.parametrize("name", ["value", "earlier"])
def test_an_upgrade_that_rebuilds_dicts_does_not_guess_among_classes_with_the_same_fields(name):
    debit, credit = (make_dataclass(each, [("cents", int)]) for each in ("Debit", "Credit"))
    hint = list[debit | credit]
    old = kind(make_dataclass("State", [(name, hint, None)]))
    data = stored(old, **{name: [debit(1), credit(2)]})

    def upgraded(change):
        return read(holding(hint, lambda state: {"value": [*map(change, state[name])]}), data).value

    with pytest.raises(StateUnreadable, match="Debit and Credit have the same fields"):
        upgraded(lambda each: {"cents": each["cents"] * 100})
    assert upgraded(lambda each: each.update(cents=5) or each) == [debit(5), credit(5)]
    assert upgraded(lambda each: credit(each["cents"] + 1)) == [credit(2), credit(3)]


def test_an_upgrade_does_not_guess_the_class_of_an_object_whose_class_has_changed():
    def hint(field_name):
        debit, credit = (make_dataclass(each, [(field_name, int)]) for each in ("Out", "In"))
        return list[debit | credit], credit

    def upgrade(state):
        state["value"][0]["cents"] = state["value"][0].pop("euros") * 100
        return state

    old, credit = hint("euros")
    data = stored(holding(old), value=[credit(2)])
    with pytest.raises(StateUnreadable, match="Out and In have the same fields"):
        read(holding(hint("cents")[0], upgrade), data)


def test_the_stored_format_does_not_change():
    data = (
        b"\x97\x01\xa1n\xce\x14Q\xda\xb1\x07\xa5value\xce,&\xe8t\xc4S\x01\x00\x81\x01\x94\xafhol"
        b"on.EntityRef\xa9dataclass\x93\xa4type\xa3key"
        b"\xa1+\x90\x92\x00\x93\xc7\x00\x02\x95\xc7\x00\x01\x01\xa7Account\xa3ada\xc0\x92\xc7\x00\r\xaa"
        b"2026-01-02"
    )
    own = holding(tuple[EntityRef, date])
    value = (EntityRef("Account", "ada"), date(2026, 1, 2))
    with_note = b"\x9a\x01\xa1n\xa9removed/1\xa0" + data[2:]
    assert stored(own, n=7, value=value) == with_note.replace(b"S\x01\x00", b"S\x01\x08")
    assert vars(read(own, data)) == {"n": 7, "value": value}


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x92\x01\x01", b"\x91\x63", b"\x01", b"\x90"])
def test_damaged_bytes_and_a_newer_format_are_unreadable(data):
    with pytest.raises(StateUnreadable):
        read(holding(int), data)


def test_a_nested_model_with_aliases_keeps_its_values_through_an_upgrade():
    def upgrade(state):
        state["value"]["born"] = "1815-12-10"
        return state

    data = stored(holding(Person), value=Person(fullName="Ada"))
    found = read(holding(Person, upgrade), data).value
    assert found == Person(fullName="Ada", born=date(1815, 12, 10))


class Profile(BaseModel):
    model_config = ConfigDict(extra="allow", frozen=True)
    name: str = Field("", alias="userName")
    later: Later | None = None
    _initial: str = PrivateAttr("")

    @field_validator("name")
    @classmethod
    def _greeted(cls, name):
        return f"Dear {name}"

    def model_post_init(self, context):
        self._initial = self.name[:1]


class Later(BaseModel):
    n: int = 0


def test_a_model_keeps_its_extra_fields_and_its_validators_do_not_run_again():
    own = kind(Profile)
    state = Profile(userName="Ada", later=Later(n=1), seen=date(2026, 1, 1))
    found = read(own, own.dump(state, {}))
    assert (found, found.name, found._initial) == (state, "Dear Ada", "D")


@dataclass
class Derived:
    items: list[int] = field(default_factory=list)
    pet: Cat = field(default=Cat(), init=False)
    unset: int = field(init=False)

    def __post_init__(self):
        self.total = sum(self.items)
        self.items.append(0)


def test_post_init_derives_attributes_from_stored_fields_but_cannot_change_those():
    own = kind(Derived)
    found = read(own, stored(own, items=[1, 2], pet=Cat("a")))
    assert vars(found) == {"items": [1, 2], "pet": Cat("a"), "total": 3}


def test_post_init_cannot_replace_the_items_of_a_stored_container():
    @dataclass
    class Prices:
        cents: dict[str, int] = field(default_factory=dict)
        queue: list[int] = field(default_factory=list)

        def __post_init__(self):
            self.cents.update({name: 100 * price for name, price in self.cents.items()})
            self.queue.sort()

    own, fields = kind(Prices), {"cents": {"tea": 2}, "queue": [3, 1]}
    assert vars(read(own, stored(own, **fields))) == fields


@pydantic.dataclasses.dataclass(frozen=True, slots=True)
class Checked:
    items: list[Cat] = Field(default_factory=list)


@pytest.mark.parametrize("state_class", [Box[Cat], Page[Cat], Checked])
def test_generic_and_pydantic_classes_validate_by_their_hints(state_class):
    plain = kind(make_dataclass("Plain", [("items", list, None)]))
    own = kind(state_class)
    assert read(own, stored(plain, items=[{"name": "a"}])).items == [Cat("a")]
    with pytest.raises(StateUnreadable, match="items"):
        read(own, stored(plain, items=[1]))


def test_a_generic_model_may_be_replaced_without_its_type_argument():
    own = kind(Page[Cat])
    assert read(own, own.dump(Page(items=[Cat("a")]), {})).items == [Cat("a")]


def record(*names):
    return make_dataclass("Item", [(name, int, 0) for name in names], frozen=True)


def model(extra):
    return pydantic.create_model("Loose", __config__=ConfigDict(extra=extra), a=(int, 0))


def test_a_new_nested_field_gets_its_default_and_another_class_is_refused():
    old = record("a")
    data = stored(holding(list[old]), value=[old(1)])
    new = record("a", "b")
    assert read(holding(list[new]), data).value == [new(1, 0)]
    with pytest.raises(StateUnreadable, match="would become another class"):
        read(holding(list[make_dataclass("Other", [("a", int)])]), data)


@pytest.mark.parametrize(
    ("new", "old", "arguments"),
    [
        (record("a", "b"), record("a", "c"), {"a": 1, "b": 2}),
        (model("allow"), model("ignore"), {"b": 2}),
        (
            NamedTuple("Row", [("a", int), ("b", int)]),
            NamedTuple("Row", [("a", int), ("c", int)]),
            {"a": 1, "b": 2},
        ),
        (Enum("Step", "A B C"), Enum("Step", "A C"), {"value": 2}),
    ],
)
@pytest.mark.parametrize("container", [list, tuple])
def test_a_nested_field_or_a_member_that_the_code_lacks_is_not_dropped(
    new, old, arguments, container
):
    def hint(cls):
        return list[cls] if container is list else tuple[cls, ...]

    data = stored(holding(hint(new)), value=container([new(**arguments)]))
    with pytest.raises(StateUnreadable) as raised:
        read(holding(hint(old)), data)
    assert raised.value.field.startswith("value")


def test_old_and_new_code_in_one_process_each_get_their_own_class():
    classes = record("a"), record("a", "b"), record("a")
    kinds = [holding(list[cls]) for cls in classes]
    for cls, own in zip(classes, kinds, strict=True):
        assert read(own, stored(own, value=[cls(1)])).value == [cls(1)]


def test_an_object_of_an_unknown_class_does_not_become_a_dict():
    holding(Cat)
    own = holding(dict[str, Any])
    data = stored(own, value={"pet": Cat("a")}).replace(b"Cat", b"Rat")
    with pytest.raises(StateUnreadable, match="Rat"):
        read(own, data)


def test_errors_name_the_field_or_the_class():
    with pytest.raises(CodecError, match="entity Cart, field value"):
        stored(holding(Any), value=object())
    with pytest.raises(CodecError, match="1 MB"):
        stored(holding(str), value="x" * 2**20)
    with pytest.raises(ConfigError, match=r"Seeded\(\) fails"):
        kind(make_dataclass("Seeded", [("seed", InitVar[int])]))
    for result in (None, {1: 2}, {"n": object()}, {"n": "many"}):
        with pytest.raises(StateUnreadable):
            read(holding(int, lambda state, result=result: result), stored(holding(int)))


def test_an_attribute_that_is_not_a_field_is_not_dropped_silently():
    assert stored(holding(int), _cache=1) == stored(holding(int))
    with pytest.raises(CodecError, match="'vaule'"):
        stored(holding(int), vaule=1)


def test_a_constructor_without_the_key_is_told_to_take_it():
    cls = new_class("Cart", (StoredActor[Cat],), {}, lambda b: b.update(__init__=lambda self: None))
    with pytest.raises(ConfigError, match=r"__init__ must take \(self, key\), and Holon's call"):
        DurableEngine(":memory:", entities=[cls])


@pytest.mark.parametrize("method", ["__init__", "receive"])
def test_a_method_with_the_wrong_parameters_is_rejected_at_once(method):
    cls = new_class("Cart", (Entity[Cat],), {}, lambda b: b.update({method: lambda self, a: None}))
    with pytest.raises(ConfigError, match=f"{method} must take"):
        DurableEngine(":memory:", entities=[cls])


SCRIPT = """
import asyncio, sys
from dataclasses import dataclass, field
from typing import Any
from holon_actors.durable import DurableEngine, Entity

@dataclass(frozen=True)
class Item:
    n: int

@dataclass
class State:
    items: set[Item] = field(default_factory=set)
    last: Any = None

class Cart(Entity[State]):
    def receive(self, message, sender):
        before, self.state.last = self.state.last, Item(message)
        self.state.items.add(self.state.last)
        return before == Item(message - 1), self.state.items == {*map(Item, range(message + 1))}

async def main():
    async with DurableEngine("store.db", entities=[Cart]) as engine:
        print(*await engine.ref(Cart, "c").ask(int(sys.argv[1])))

asyncio.run(main())
"""


@pytest.mark.full
@pytest.mark.system
def test_the_classes_of_a_script_may_move_to_a_module(tmp_path):
    def run(*arguments):
        return subprocess.check_output([sys.executable, *arguments], cwd=tmp_path, text=True)

    (tmp_path / "script.py").write_text(SCRIPT)
    assert run("script.py", "0") == "False True\n"
    assert run("-c", "import script", "1") == "True True\n"
