import datetime as dt
import itertools
import math
import random
import socket
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from pathlib import PurePosixPath
from uuid import UUID, uuid4

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from holon_transports import CodecError
from pydantic import BaseModel, Field

from holon_actors import flow, flows
from holon_actors.flows import Err, Ok
from holon_actors.flows.inputs import CallArguments
from holon_actors.persistence.codec.digests import input_digest, request_digest, value_digest
from holon_actors.persistence.codec.values import dump, load
from tests.durable.stored_types import Currency, Line, Order, Point, Size, allow_all, random_value
from tests.support.soak import runs

TAGS = ["new"]


def call(*args, **kwargs):
    return CallArguments(args, kwargs)


@flow
def add(a, b, c=3): ...


PINNED = [
    [None, True, -1, 2**70, 1.5, math.nan, "é", b"x", b"x" * 1000],
    {"b": {3, 1}, "a": {1: 2, (1, 2): {"x", None}}},
    Order([Line("a", 2)], Currency.USD, note=(Size.LARGE, Point(1))),
    [dt.datetime(2026, 1, 2, tzinfo=dt.UTC), dt.date(2026, 1, 2), dt.timedelta(1, 2)],
    [UUID(int=1), Decimal("1.50"), PurePosixPath("/a"), range(3), 1j],
    [Ok(1), Err(ValueError("no")), add, len, Line],
    np.array([[1.5, math.nan]]),
    pd.DataFrame({"n": [1, 2], "s": ["a", "b"]}),
    pa.table({"n": [1, None]}),
]


@pytest.mark.slow
def test_digests_never_change():
    found = [*map(value_digest, PINNED), input_digest(add, (1, 2, 4))]
    assert [digest.hex() for digest in found] == [
        "39a8e1bdf00387f6d4016bf01916de04",
        "5ce56b7be7c933328dc8168efb765e7e",
        "b9924a5c1f1626e17951e7ef86d90e59",
        "e45154455106a0f358cb138a8fba6256",
        "83f7d021da83666f32e43736c42ff323",
        "64fb12027576bf54ee8544a627838cf1",
        "34157b1a7286fa7d878306c783566cad",
        "e1d7231e2d74d2500c6500d9f3a4afa9",
        "e4dfe40cbd8c7b144bd07afd22e6e7c6",
        "d398b43417eb402a48ab503acd18cc70",
    ]


def test_a_stored_value_keeps_its_digest_and_other_values_have_others():
    allow_all()
    seen = {}
    for seed in range(runs(5000, quick=150)):
        value = random_value(random.Random(seed))
        digest = value_digest(value)
        assert value_digest(load(dump(value))) == digest, seed
        assert value_digest([value, 0]) != digest, seed
        seen[digest] = value
    assert len(seen) > runs(5000, quick=150) // 3


def test_values_that_only_look_alike_differ():
    values = [1, 1.0, True, "1", b"1", Decimal(1), [1], {1}, {1: 1}, {"1": 1}, [[1]], [1.0], [True]]
    values += [None, "", [], {}, set(), 0, ["a", "b"], ["ab"], ["b", "a"], ValueError("1")]
    values += [np.array([1]), np.array([1.0]), np.array([[1]]), call(1, 1), [1, 1], call(a=1)]
    assert len(set(map(value_digest, values))) == len(values)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ({1: "a", None: "b"}, {None: "b", 1: "a"}),
        ({0, 8, 16}, frozenset([16, 8, 0])),
        ([1, 2], (1, 2)),
        (Line("a"), {"sku": "a"}),
        (Line("a", 2), make_dataclass("Renamed", ["quantity", "sku"])(2, "a")),
        (Order([], Currency.USD), {"lines": [], "currency": "usd"}),
        ([math.nan, 1.0], [-math.nan, np.float64(1)]),
        (ValueError("no"), RuntimeError("no")),
        (np.eye(3)[:2], np.asfortranarray(np.eye(3)[:2]).astype(">f8")),
        (pa.chunked_array([[1], [2]]), pa.chunked_array([[1, 2]])),
    ],
)
def test_values_with_the_same_content_have_the_same_digest(one, other):
    assert value_digest(one) == value_digest(other)


def test_the_request_digest_of_an_iterable_model_has_its_fields_but_no_generated_one():
    class Basket(BaseModel):
        skus: list[str]
        id: UUID = Field(default_factory=uuid4)

        def __iter__(self):
            return iter(self.skus)

    digest = request_digest(Basket(skus=["tea"]))
    assert request_digest(Basket(skus=["tea"])) == digest
    assert request_digest(Basket(skus=["milk"])) != digest


@pytest.mark.parametrize("make", [pd.DataFrame, pl.DataFrame, pa.table])
def test_tables_count_by_their_content(make):
    def table(last):
        days = [dt.datetime(2026, 1, 1), None]
        return make({"x": [math.nan, 1.0], "day": days, "s": [None, last]})

    assert value_digest(load(dump(table("a")))) == value_digest(table("a"))
    assert value_digest(table("b")) != value_digest(table("a"))


def test_all_ways_to_pass_the_same_arguments_are_equal():
    ways = [call(1, 2), call(1, b=2), call(b=2, a=1, c=3), (1, 2), [1, 2, 3], {"a": 1, "b": 2}]
    found = {input_digest(each, way) for way in ways for each in (add, add.retry(2) | str)}
    assert len(found) == 1
    others = [(2, 1), (1, 2, 4), (1, 2, 3.0), call(1), call(1, 2, a=1)]
    assert len(found | {input_digest(add, way) for way in others}) == 6


def test_new_parameters_with_defaults_and_renamed_required_ones_change_nothing():
    missing = object()

    @flow
    def later(x, y, new=missing, c=3, *, limit: int = Field(5), log=print): ...

    assert input_digest(later, call(1, 2, c=4, limit=5, new=missing)) == input_digest(
        add, (1, 2, 4)
    )


def test_one_argument_has_the_digest_of_its_value():
    for each in (flow(len), flow(lambda items, start=0: 0), flows.parallel([len, sum])):
        assert input_digest(each, call([1, 2])) == value_digest([1, 2])


def test_fields_with_constant_defaults_are_left_out():
    @dataclass
    class Options:
        depth: int = 1

    @dataclass
    class Later:
        sku: str
        a: list = field(default_factory=list)
        b: dict = field(default_factory=lambda: {key: 0 for key in TAGS})  # noqa: C420
        c: list = field(default_factory=TAGS.copy)
        d: Options = field(default_factory=Options)

    class Model(BaseModel):
        sku: str
        a: list[int] = [1]
        b: set[int] = Field(default_factory=set[int])

    assert value_digest(Later("a")) == value_digest(Model(sku="a")) == value_digest(Line("a"))
    assert value_digest(Later("a", d=Options(2))) != value_digest(Line("a"))


def test_factories_that_may_vary_count_and_are_not_called():
    numbers = itertools.count()

    @dataclass
    class Ticket:
        id: UUID = field(default_factory=uuid4)
        number: int = field(default_factory=lambda: next(numbers))
        days: list = field(default_factory=lambda: [dt.date.today()])

    ticket = Ticket()
    assert value_digest(ticket) == value_digest(vars(ticket))
    assert next(numbers) == 1


def test_a_value_without_stable_content_names_the_parameter():
    cycle = []
    cycle += [cycle, cycle]
    numbers = (n for n in range(3))
    with socket.socket() as connection:
        for value in (connection, object(), numbers, cycle, Order([], note=connection)):
            with pytest.raises(CodecError, match="parameter 'b'"):
                input_digest(add, (1, value))
    assert next(numbers) == 0


def test_there_is_no_limit_on_size():
    data = bytes(17 * 2**20)
    assert value_digest(data) != value_digest(data + b"1")
