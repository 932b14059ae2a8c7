"""The one way of a job's input into the store."""

import datetime as dt
import random
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from decimal import Decimal
from enum import IntEnum, StrEnum
from http import HTTPStatus
from pathlib import PurePosixPath
from types import ModuleType
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import pytest
from dateutil import tz
from holon_transports import CodecError

from holon_actors import flow, message
from holon_actors.durable import DurableEngine, KeyReused
from holon_actors.flows.inputs import CallArguments, NamedInput
from holon_actors.persistence.codec import values
from holon_actors.persistence.codec.digests import value_digest
from holon_actors.persistence.codec.inputs import encode_input
from holon_actors.typed_values.json_values import exact_value
from tests.durable.kit import simulated
from tests.durable.stored_types import Point, random_value
from tests.support.soak import runs

AWKWARD = [
    None,
    2**70,
    float("nan"),
    -0.0,
    "\ud800",
    b"\xff" * 300,
    bytearray(b"ab"),
    memoryview(b"ab"),
    {1: "a", (2, 3): "b", None: "c"},
    {3, 1, 2},
    frozenset({("a", 1), ("b", 2)}),
    dt.datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    dt.datetime(2026, 1, 1, tzinfo=tz.UTC),
    dt.time(1, 2, tzinfo=dt.UTC),
    dt.timedelta(days=1, microseconds=1),
    Decimal("1.50"),
    UUID(int=1),
    PurePosixPath("a/b"),
    1 + 2j,
    range(3),
    deque([1]),
    OrderedDict(a=1),
    defaultdict(list, a=[1]),
    Counter("aab"),
    HTTPStatus.OK,
    IntEnum("Level", "LOW").LOW,
    StrEnum("Colour", "red").red,
    np.float32(0.1),
    np.float64(0.1),
    np.int64(3),
    np.str_("a"),
    np.arange(4).reshape(2, 2),
    pd.Timestamp("2026-01-01 00:00:00.000000001"),
    Point(1, 2),
    ValueError("no"),
    CallArguments((1,), {"b": 2}),
    NamedInput(a=1),
    exact_value("[0.12345678901234567890123]"),
]


def assert_digest_is_that_of_the_stored_bytes(value):
    """Version 0.2.0 decoded the stored bytes, and took the digest of their plain form."""
    try:
        stored = values.dump_input(value, validated=False)
        digest = value_digest(values.load_plain(stored))
    except CodecError:
        with pytest.raises(CodecError):
            encode_input(None, value)
        return False
    assert encode_input(None, value)[:2] == (stored, [digest]), value
    return True


@pytest.mark.slow
def test_an_input_by_name_has_the_digest_that_0_2_0_gave_it():
    shapes = [shape for each in AWKWARD for shape in (each, [each], {"a": (each,)})]
    assert sum(map(assert_digest_is_that_of_the_stored_bytes, shapes)) > 90
    for seed in range(runs(5000, quick=200)):
        assert_digest_is_that_of_the_stored_bytes(random_value(random.Random(seed)))


@flow
def total(order: dict[str, list[int]]) -> int:
    return sum(order["cents"])


@pytest.mark.parametrize("target", [total, "total"])
async def test_a_submit_encodes_its_input_once_and_does_not_decode_it(target, monkeypatch):
    calls = []
    encode = values.encode
    monkeypatch.setattr(values, "encode", lambda *a, **k: calls.append(a[0]) or encode(*a, **k))
    monkeypatch.setattr(values, "decode", lambda *a: pytest.fail("the input was decoded"))
    await DurableEngine(":memory:").submit(target, {"cents": [1, 2]})
    assert calls == [{"cents": [1, 2]}]


async def test_a_submit_by_name_and_one_by_flow_are_the_same_job():
    client = DurableEngine(":memory:")
    await client.submit("total", {"cents": (1, 2)}, id="order")
    await client.submit(total, {"cents": [1, 2]}, id="order")
    with pytest.raises(KeyReused):
        await client.submit("total", {"cents": [1, 3]}, id="order")


@dataclass
class Purchase:
    item: str
    quantity: int = 1


@pytest.mark.parametrize("is_first_by_name", [False, True])
async def test_an_object_with_a_default_is_the_same_input_by_name_and_by_flow(is_first_by_name):
    @flow
    def buy(purchase: Purchase) -> str:
        return purchase.item

    first, second = ("buy", buy) if is_first_by_name else (buy, "buy")
    client = DurableEngine(":memory:")
    await client.submit(first, Purchase("tea"), id="order")
    await client.submit(second, Purchase("tea"), id="order")
    with pytest.raises(KeyReused):
        await client.submit(second, Purchase("tea", 2), id="order")


@dataclass
class Deposit:
    cents: int


@dataclass
class Withdrawal:
    cents: int


@simulated
async def test_an_id_is_not_used_again_for_another_class_with_the_same_fields(world):
    @flow(durable=True)
    async def book(changes: list[Deposit | Withdrawal]) -> str:
        return type(changes[0]).__name__

    async with DurableEngine(world.sim.store(), flows=[book]) as engine:
        for same in (Deposit(5), Deposit(5), {"cents": 5}):
            assert await engine.execute(book, [same], id="order") == "Deposit"
        with pytest.raises(KeyReused):
            await engine.submit(book, [Withdrawal(5)], id="order")


@pytest.mark.parametrize("by_name", [(True, True), (True, False), (False, True)])
@simulated
async def test_another_class_under_the_id_of_a_job_by_name_is_rejected(world, by_name):
    @flow(durable=True)
    async def book(changes: list[Deposit | Withdrawal]) -> str:
        return type(changes[0]).__name__

    first, second = ("book" if each else book for each in by_name)
    async with DurableEngine(world.sim.store(), flows=[book]) as engine:
        assert await engine.execute(first, [Deposit(5)], id="order") == "Deposit"
        for same in (Deposit(5), {"cents": 5}):
            await engine.submit(second, [same], id="order")
        with pytest.raises(KeyReused):
            await engine.submit(second, [Withdrawal(5)], id="order")


@pytest.mark.parametrize("lead", ["attribute", "alias"])
async def test_a_submit_with_a_renamed_class_finds_its_job(monkeypatch, lead):
    module = ModuleType(f"bank_with_an_{lead}")
    monkeypatch.setitem(sys.modules, module.__name__, module)

    def define(name):
        cls = dataclass(type(name, (), {"__annotations__": {"cents": int}}))
        cls.__module__ = module.__name__
        setattr(module, name, cls)
        return cls

    client = DurableEngine(":memory:")
    await client.submit("book", define("Payment")(5), id="order")
    credit = define("Credit")
    if lead == "attribute":
        module.Payment = credit
    else:
        message(aliases=["old_bank.Payment"])(credit)
    await client.submit("book", credit(5), id="order")
    assert await client.count() == 1
