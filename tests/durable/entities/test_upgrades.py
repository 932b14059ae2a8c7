"""What an upgrade or a load keeps of the objects in an entity's state."""

from copy import deepcopy
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, ClassVar

import pytest
from pydantic import BaseModel, PrivateAttr, model_validator

from holon_actors.durable import StateUnreadable
from holon_actors.durable.entities.state.stored_fields import plain_state
from tests.durable.entities.test_state_format import NAME, holding, kind, read, stored


@dataclass
class Item:
    sku: str
    status: str = field(init=False)
    notes: list[str] = field(default_factory=list, init=False, compare=False)

    def __post_init__(self):
        self.status = "new"


@dataclass
class Gift(Item):
    pass


class Role(Enum):
    ADMIN = "admin"


@dataclass
class Profile:
    name: str
    role: Role | str = ""
    extra: dict[str, Any] = field(default_factory=dict)


class Login(BaseModel):
    user: str = ""
    theme: str = "light"
    _failures: int = PrivateAttr(0)
    _initial: str = PrivateAttr("")

    @model_validator(mode="after")
    def _derive(self):
        self._initial = self.user[:1]
        return self


def upgraded(hint, value, change):
    data = stored(holding(hint), value=value)
    new = holding(hint, lambda state: {**state, "value": change(state["value"])})
    return new.load(NAME, data, 1, exact=True).state.value


def paid_gift():
    gift = Gift("cup")
    gift.status = "paid"
    gift.notes.append("wrapped")
    return gift


@pytest.mark.parametrize("copied", [dict, deepcopy, lambda row: {k: row[k] for k in row}])
def test_the_changed_copy_of_a_stored_dict_keeps_its_class_and_all_that_is_untouched(copied):
    def without_first(rows):
        return [copied(row) | {"sku": row["sku"].upper()} for row in rows[1:]]

    gift, item = upgraded(list[Item], [Item("old"), paid_gift(), Item("tea")], without_first)
    assert (type(gift), gift.sku, gift.status, gift.notes) == (Gift, "CUP", "paid", ["wrapped"])
    assert item == Item("TEA")


def test_a_new_dict_in_place_of_a_subclass_fails_the_check():
    with pytest.raises(StateUnreadable, match="objects of Gift may have become their base class"):
        upgraded(list[Item], [Gift("cup")], lambda rows: [{"sku": "CUP"}])


def test_an_upgrade_may_add_a_dict_beside_a_subclass_or_remove_that():
    added = upgraded(list[Item], [Gift("cup")], lambda rows: [{"sku": "tea"}, *rows])
    assert added == [Item("tea"), Gift("cup")]
    assert upgraded(list[Item], added, lambda rows: rows[:1]) == [Item("tea")]


def test_an_upgrade_of_a_class_that_holds_an_instance_of_itself_ends():
    @dataclass
    class Money:
        zero: ClassVar[Any]
        cents: int = 0

    Money.zero = Money()
    assert upgraded(list[Money], [Money(1)], lambda rows: [{"cents": 2}]) == [Money(2)]


def test_an_upgrade_that_returns_a_cycle_makes_the_state_unreadable():
    with pytest.raises(StateUnreadable, match="deeper than"):
        upgraded(list[Any], [1], lambda rows: rows.append(rows) or rows)


def test_a_deep_copy_keeps_the_classes_that_no_hint_names():
    extra = {"roles": [Role.ADMIN], "r": Role.ADMIN, "set": {Role.ADMIN}}
    found = upgraded(
        Profile, Profile("Ada", Role.ADMIN, extra), lambda p: deepcopy(p) | {"name": ""}
    )
    assert found == Profile("", Role.ADMIN, extra)


def test_a_changed_model_keeps_its_private_attributes_unless_it_derives_them():
    login = Login(user="Ada")
    login._failures = 4
    found = upgraded(Login, login, lambda row: row | {"user": "ada"})
    assert (found._failures, found._initial, found.model_fields_set) == (4, "a", {"user"})


def test_a_state_that_is_a_model_keeps_which_fields_are_set():
    logins = kind(Login)
    data = logins.dump(Login(theme="dark"), {})
    assert read(logins, data).model_dump(exclude_unset=True) == {"theme": "dark"}
    assert plain_state(data) == {"user": "", "theme": "dark"}
    renamed = kind(Login, lambda state: state | {"user": "ada"})
    assert read(renamed, data).model_fields_set == {"user", "theme"}


def test_unset_fields_are_kept_beside_shared_objects():
    class Lists(BaseModel):
        count: int = 0
        first: list[int] = []
        second: list[int] = []

    state, lists = Lists(first=[1]), kind(Lists)
    state.second = state.first
    found = read(lists, lists.dump(state, {}))
    assert found.second is found.first
    assert found.model_fields_set == {"first", "second"}


def test_a_copy_beside_its_original_or_in_a_field_without_its_hint_is_a_new_dict():
    both = upgraded(list[Item], [Gift("cup")], lambda rows: [*rows, rows[0] | {"sku": "tea"}])
    assert both == [Gift("cup"), Item("tea")]
    data = stored(holding(Item), value=Item("cup"))
    untyped = holding(Any, lambda state: {"value": [dict(state["value"])]})
    assert read(untyped, data).value == [{"sku": "cup", "status": "new"}]
