"""What an upgrade or a load keeps of the objects in an entity's state."""

from copy import copy, deepcopy
from dataclasses import dataclass, field
from enum import Enum
from operator import methodcaller
from typing import Any, ClassVar

import pytest
from pydantic import BaseModel, PrivateAttr, model_validator

from holon_actors.durable import StateUnreadable
from holon_actors.stored.states.stored_fields import plain_state
from tests.stored.states.test_state_format import NAME, holding, kind, read, stored


@dataclass
class Item:
    sku: str
    status: str = "new"
    notes: list[str] = field(default_factory=list, init=False, compare=False)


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


@pytest.mark.parametrize("copied", [copy, deepcopy, methodcaller("copy"), lambda row: {} | row])
def test_the_changed_copy_of_a_stored_dict_keeps_its_class_and_all_that_is_untouched(copied):
    def without_first(rows):
        return [copied(row) | {"sku": row["sku"].upper()} for row in rows[1:]]

    gift, item = upgraded(list[Item], [Item("old"), paid_gift(), Item("tea")], without_first)
    assert (type(gift), gift.sku, gift.status, gift.notes) == (Gift, "CUP", "paid", ["wrapped"])
    assert item == Item("TEA")


def noted_item():
    item = Item("cup")
    item.notes.append("wrapped")
    return item


def failed_login():
    login = Login(user="Ada")
    login._failures = 4
    return login


@pytest.mark.parametrize(
    ("hint", "value", "name"),
    [
        (Item, Gift("cup"), "sku"),
        (Item, noted_item(), "sku"),
        (Login, failed_login(), "user"),
        (Profile, Profile("Ada", Role.ADMIN), "name"),
    ],
)
def test_a_new_dict_is_refused_in_place_of_an_object_that_has_more(hint, value, name):
    later = holding(hint, lambda state: {"value": {**state["value"], name: "new"}})
    with pytest.raises(StateUnreadable, match=f"stored {type(value).__name__}: change the stored"):
        read(later, stored(holding(hint), value=value))


@pytest.mark.parametrize("value", [Login(user="Ada"), Login(user="Ada", theme="dark")])
def test_a_new_dict_may_replace_an_object_that_its_fields_give_back(value):
    found = upgraded(Login, value, lambda row: {**row, "user": "bob"})
    assert (found.user, found.theme, found._initial) == ("bob", value.theme, "b")


def test_an_object_that_an_upgrade_returns_may_hold_stored_dicts():
    value = Profile("Ada", extra={"item": Item("cup")})
    found = upgraded(Profile, value, lambda row: Profile("Bob", extra=row["extra"]))
    assert found == Profile("Bob", extra={"item": {"sku": "cup", "status": "new"}})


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


def test_a_list_that_an_upgrade_moves_keeps_the_classes_that_no_hint_names():
    moved = upgraded(dict[str, Any], {"old": [Role.ADMIN]}, lambda roles: {"new": roles["old"]})
    assert moved == {"new": [Role.ADMIN]}


def test_a_changed_model_keeps_its_private_attributes_unless_it_derives_them():
    found = upgraded(Login, failed_login(), lambda row: row | {"user": "ada"})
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


def test_a_copy_keeps_its_class_beside_its_original_but_not_in_a_field_without_its_hint():
    both = upgraded(list[Item], [Gift("cup")], lambda rows: [*rows, rows[0] | {"sku": "tea"}])
    assert both == [Gift("cup"), Gift("tea")]
    data = stored(holding(Item), value=Item("cup"))
    untyped = holding(Any, lambda state: {"value": [dict(state["value"])]})
    assert read(untyped, data).value == [{"sku": "cup", "status": "new"}]
