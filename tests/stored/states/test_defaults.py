"""A default is stored once a caller or an effect relies on it, and not for a mere read."""

import asyncio
import os
import random
import secrets
import time
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from itertools import count
from random import choice
from typing import Annotated
from uuid import uuid4

import numpy as np
import pytest
from pydantic import AwareDatetime, BaseModel, Field, field_validator, model_validator

from holon_actors import ActorSystem, StoredActor, StoredDict, handler
from holon_actors.persistence.connection import connect
from holon_actors.storage.addresses import store_at
from holon_actors.stored.queries import entity_queries

pytestmark = pytest.mark.slow

_tokens = count()


def make_token():
    return f"token-{next(_tokens)}"


@dataclass
class Audit:
    created_at: datetime = field(default_factory=datetime.now)
    seen_at: float = field(default_factory=time.time)


def define_user(**defaults):
    fields = [(name, hint, field(default_factory=make)) for name, (hint, make) in defaults.items()]

    class User(StoredActor[make_dataclass("Login", [("name", str, ""), *fields])], name="Login"):
        @handler
        def act(self, way: str) -> str | None:
            if way == "raises":
                raise LookupError
            if way == "renames":
                self.state.name = "Ada"
            if way in ("deletes", "deletes and emits"):
                self.delete()
            if way in ("emits", "deletes and emits"):
                self.emit("seen")
            if way == "replies early":
                self.reply("early")
            if way == "defers":
                self.defer_reply().send("late")
            return "ok" if way in ("replies", "deletes") else None

        @handler(concurrent=2)
        async def read_beside(self) -> str:
            await asyncio.sleep(0)
            return "ok"

        @handler
        async def view(self):
            yield "ok"

    return User


async def find_stored_state(store, cls, *ways):
    async with ActorSystem("site") as system:
        system.cluster.host(cls, store=store)
        user = system.cluster.ref(cls, "ada")
        for way in ways:
            if way == "streams":
                _ = [item async for item in user.stream(cls.view(), timeout=30)]
            else:
                message = cls.read_beside() if way == "reads beside" else cls.act(way)
                ask_id = "1" if way == "has an id" else None
                await asyncio.gather(user.ask(message, 30, id=ask_id), return_exceptions=True)
    return (await entity_queries.describe_entity(connect(store), "Login", "ada")).state


@pytest.fixture
async def store():
    return store_at(":memory:")


@pytest.mark.parametrize(
    ("ways", "is_stored"),
    [
        (["replies"], True),
        (["replies early"], True),
        (["defers"], True),
        (["reads beside"], True),
        (["streams"], True),
        (["emits"], True),
        (["is silent"], False),
        (["raises"], False),
        (["renames", "deletes"], False),
        (["renames", "deletes and emits"], False),
        (["renames", "deletes", "replies"], True),
    ],
    ids=str,
)
async def test_a_generated_default_is_stored_when_it_can_have_left(store, ways, is_stored):
    state = await find_stored_state(store, define_user(token=(str, make_token)), *ways)
    assert (state is not None) == is_stored


TIMES = [
    (datetime, lambda: datetime.now(UTC)),
    (AwareDatetime, lambda: datetime.now(UTC)),
    (Annotated[datetime, "when"] | None, datetime.now),
    (date, date.today),
    (float, time.time),
    (int, time.time_ns),
    (Audit, Audit),
]
IDS_LIKE_TIMES = [
    (str, lambda: f"{date.today():%Y%m%d}-12{next(_tokens) % 60:02}"),
    (int, lambda: int(time.time()) * 1000 + next(_tokens) % 1000),
]


@pytest.mark.parametrize("default", IDS_LIKE_TIMES)
async def test_a_read_of_an_unknown_key_stores_an_id_that_looks_like_a_time(store, default):
    assert await find_stored_state(store, define_user(number=default), "replies") is not None


class Side(Enum):
    LEFT = "left"


@dataclass
class Trial:
    group: str = field(default_factory=lambda: random.choice("A"))


@dataclass
class Ticket:
    seat: str = ""

    def __post_init__(self):
        self.seat = self.seat or self.choose_seat()

    def choose_seat(self):
        return pick_seat()


class Seats:
    @staticmethod
    def pick():
        return [pick_seat()]


class Voucher(BaseModel):
    code: str = ""

    @model_validator(mode="after")
    def fill_code(self):
        self.code = self.code or secrets.choice("A")
        return self


class Coupon(BaseModel):
    code: str = Field("", validate_default=True)

    @field_validator("code")
    @classmethod
    def fill_code(cls, code):
        return code or secrets.choice("A")


def pick_seat():
    return choice("A")


@dataclass(init=False)
class Raffle:
    lot: str = ""

    def __init__(self, lot=""):
        self.lot = lot or pick_seat()


seats = Seats()
dice = np.random.default_rng(0)

# Each of these happens to give the same value every time.
CHOICES = [
    (str, lambda: random.choice("A")),
    (bool, lambda: random.random() > 1),
    (Side, lambda: random.choice(list(Side))),
    (Trial, Trial),
    (Trial, lambda: Trial()),
    (Ticket, Ticket),
    (list[str], lambda: Seats.pick()),
    (list[str], lambda: seats.pick()),
    (Voucher, Voucher),
    (Coupon, Coupon),
    (Coupon, lambda: Coupon()),
    (Raffle, Raffle),
    (list[str], lambda: ["A"[uuid4().int % 1]]),
    (bool, lambda: os.urandom(1) == b""),
    (list[str], lambda: random.sample("A", 1)),
    (list[int], lambda: dice.integers(1, size=2).tolist()),
    (dict[str, bool], lambda: {"is_invited": random.random() > 1}),
    (str | None, partial(random.choice, [None])),
    (Decimal, lambda: choice([Decimal("9.99")])),
]


@pytest.mark.parametrize("default", CHOICES)
@pytest.mark.parametrize("is_known", [False, True])
async def test_a_read_stores_a_random_choice_among_few_values(store, default, is_known):
    if is_known:
        await find_stored_state(store, define_user(), "renames")
    assert "added" in await find_stored_state(store, define_user(added=default), "replies")


CONSTANTS = [
    (list, list),
    (str, str),
    (StoredDict[str, int], StoredDict[str, int]),
    (str, lambda: "free"),
    (Side, lambda: Side.LEFT),
    (list[list[int]], lambda: [[0, 0], [0, 0]]),
]


@pytest.mark.parametrize("default", [*TIMES, *CONSTANTS])
async def test_a_read_of_an_unknown_key_stores_no_time_and_no_constant(store, default):
    assert await find_stored_state(store, define_user(added=default), "replies") is None


@pytest.mark.parametrize(
    "default", [*TIMES, (int, lambda: int(time.time())), (str, make_token), (list, list)]
)
async def test_a_read_stores_an_added_field_unless_its_default_is_constant(store, default):
    await find_stored_state(store, define_user(), "renames")
    state = await find_stored_state(store, define_user(added=default), "replies")
    assert ("added" in state) == (default[0] is not list)


@pytest.mark.parametrize(("make", "is_stored"), [(make_token, True), (str, False)])
async def test_a_read_stores_the_generated_default_that_a_nested_object_has_gained(
    store, make, is_stored
):
    old = make_dataclass("Device", [("model", str, "")])
    await find_stored_state(store, define_user(device=(old, old)), "renames")
    new = make_dataclass(
        "Device", [("model", str, ""), ("token", str, field(default_factory=make))]
    )
    state = await find_stored_state(store, define_user(device=(new, new)), "replies")
    assert ("token" in state["device"]) == is_stored


@pytest.mark.parametrize("way", ["emits", "has an id"])
async def test_a_write_stores_a_state_that_equals_the_default(store, way):
    assert await find_stored_state(store, define_user(), way) == {"name": ""}


async def test_an_ask_with_an_id_does_not_bring_a_deleted_key_back(store):
    assert await find_stored_state(store, define_user(), "renames", "deletes", "has an id") is None
