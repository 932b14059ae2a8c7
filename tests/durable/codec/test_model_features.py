"""Validated defaults, `MISSING` and deprecated fields of pydantic work in stored values."""

from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated

import pytest
from holon_transports import CodecError
from holon_transports.codec.values import dumps, loads
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    create_model,
    field_validator,
    model_validator,
)
from pydantic_core import MISSING
from typing_extensions import Sentinel

from holon_actors import ActorSystem, StoredActor, StoredDict, handler, register_message
from holon_actors.persistence.codec import value_digest, values, wire_digest
from holon_actors.persistence.errors import StateUnreadable
from tests.stored.states.test_state_format import holding, kind, read, stored

Hashed = Annotated[str, AfterValidator(lambda text: f"#{text}")]


class Tier(Enum):
    FREE = "free"


class Address(BaseModel):
    city: str = "Bonn"


def fill_from_pin(value, info):
    return value or info.data["pin"]


def fill_and_touch(self):
    self.tags.append("again")
    self.added = self.added or self.pin.upper()
    return self


def reject(self):
    raise ValueError("no old value is valid")


VALIDATED = {"validate_default": True}
FILLS_FIELD = {"fill": field_validator("added")(fill_from_pin)}
FILLS_MODEL = {"fill": model_validator(mode="after")(fill_and_touch)}
REJECTS = {"check": model_validator(mode="after")(reject)}


def define_plan(config=None, validators=None, **added):
    fields = {"pin": (Hashed, ""), "tags": (list[str], [])} | added
    return create_model("Plan", __config__=config, __validators__=validators, **fields)


@pytest.mark.parametrize("place", ["state", "nested", "event"])
@pytest.mark.parametrize(
    ("config", "validators", "added", "expected"),
    [
        (VALIDATED, None, (Decimal, "1.50"), Decimal("1.50")),
        (VALIDATED | {"frozen": True}, None, (timedelta, 30), timedelta(seconds=30)),
        (VALIDATED | {"use_enum_values": True}, None, (Tier, Tier.FREE), "free"),
        (VALIDATED | {"alias_generator": str.upper}, None, (int, "1"), 1),
        (VALIDATED, None, (Address, {}), Address()),
        (VALIDATED, None, (int, Field("1", validate_default=False)), "1"),
        (None, None, (int, Field("1", validate_default=True)), 1),
        (VALIDATED, FILLS_FIELD, (str, ""), "#a"),
        (None, FILLS_MODEL, (str, ""), "#A"),
    ],
)
def test_an_old_model_gets_the_default_of_a_new_one(place, config, validators, added, expected):
    old = register_message(define_plan())
    plan = old(pin="a", tags=["x"])
    data = {
        "state": lambda: kind(old).dump(plan, {}),
        "nested": lambda: stored(holding(old), value=plan),
        "event": lambda: values.dump(plan),
    }[place]()
    new = register_message(define_plan(config, validators, added=added))
    if place == "nested" and validators is FILLS_MODEL:  # The new hint runs that validator too.
        with pytest.raises(StateUnreadable, match="would change"):
            read(holding(new), data)
        return
    found = {
        "state": lambda: read(kind(new), data),
        "nested": lambda: read(holding(new), data).value,
        "event": lambda: values.load_event(data, 1, by_name=False),
    }[place]()
    assert dict(found) == {"pin": "#a", "tags": ["x"], "added": expected}
    assert found.model_fields_set == {"pin", "tags"}


def test_an_old_event_opens_although_a_new_validator_would_reject_it():
    data = values.dump(register_message(define_plan())(pin="a"))
    register_message(define_plan(validators=REJECTS, added=(int, 1)))
    assert values.load_event(data, 1, by_name=False).added == 1


@register_message
class Patch(BaseModel, frozen=True):
    name: str | MISSING = MISSING
    phone: str | MISSING | None = MISSING


@pytest.mark.parametrize("value", [MISSING, [MISSING, None], Patch(), Patch(phone=None)])
def test_missing_is_sent_and_stored(value):
    assert loads(dumps(value)) == value
    assert values.load(values.dump(value)) == value


def test_missing_differs_from_none_in_a_digest_and_is_left_out_of_json():
    assert value_digest([MISSING]) != value_digest([None])
    assert values.load_plain(values.dump(Patch(phone=None))) == {"phone": None}


def test_another_sentinel_is_refused():
    with pytest.raises(CodecError, match="cannot be serialized"):
        values.dump(Sentinel("OTHER"))


@register_message
class Contact(BaseModel):
    email: str = ""
    faxes: list[str] = Field([], deprecated="use email")


class Card(BaseModel, frozen=True):
    fax: str | MISSING = Field(MISSING, deprecated="use email")


@dataclass
class Book:
    cards: StoredDict[str, Card] = field(default_factory=StoredDict)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("count", [1, 100])
def test_a_deprecated_field_is_sent_stored_and_digested_without_a_warning(count):
    contacts = [Contact(faxes=["555"])] * count
    assert loads(dumps(contacts)) == contacts
    assert value_digest(contacts) != wire_digest(contacts)
    found = read(holding(list[Contact]), stored(holding(list[Contact]), value=contacts)).value
    assert found == contacts
    assert read(kind(Contact), kind(Contact).dump(contacts[0], {})) == contacts[0]


@pytest.mark.filterwarnings("error")
async def test_an_entry_may_have_a_deprecated_field_that_is_missing():
    class Desk(StoredActor[Book]):
        @handler
        def add(self, card: Card) -> int:
            self.state.cards["ada"] = card
            return len(self.state.cards)

    async with ActorSystem("office") as system:
        system.cluster.host(Desk, store=":memory:")
        assert await system.cluster.ref(Desk, "a").ask(Desk.add(Card()), timeout=30) == 1
