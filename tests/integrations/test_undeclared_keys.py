"""The keys that a `TypedDict` does not declare: Python callers keep them, protocols drop them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any, Literal, NotRequired, TypedDict

import pytest
import typing_extensions
from pydantic import BaseModel, ConfigDict, Field, with_config

from holon_actors import Engine, FlowInputError, coerce_input, flow
from holon_actors.cli.main import cli
from holon_actors.flows.inputs import ExternalInput
from holon_actors.flows.signatures.json_input import InputTypes
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from tests.cli.conftest import runner
from tests.distributed.kit import run_cluster
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.waiting import until


class Priced(TypedDict):
    price: float
    due: NotRequired[date]


class Tree(TypedDict):
    children: list[Tree]


class Cat(TypedDict):
    kind: Literal["cat"]


class Dog(TypedDict):
    kind: Literal["dog"]


class Renamed(typing_extensions.TypedDict):
    price: Annotated[float, Field(alias="Price")]


@with_config(ConfigDict(extra="ignore"))
class Ignoring(typing_extensions.TypedDict):
    price: float


@with_config(ConfigDict(extra="forbid"))
class Forbidding(typing_extensions.TypedDict):
    price: float


class Line(typing_extensions.TypedDict):
    price: float


class Order(BaseModel):
    first: Line
    last: Line


@dataclass
class Basket:
    row: Priced


ROW = {"id": 7, "price": "8", "customer": "ada"}
KEPT = {"id": 7, "price": 8.0, "customer": "ada"}


@flow
def with_tax(row: Priced) -> dict[str, Any]:
    return {**row, "gross": row["price"] * 1.25}


@flow
async def keys_of(row: Priced) -> list[str]:
    return list(row)


def taking(hint):
    def same(value):
        return value

    same.__annotations__ = {"value": hint}
    return flow(same)


async def test_an_engine_validates_the_declared_keys_and_keeps_all_in_their_order():
    async with Engine() as engine:
        result = await engine.execute(with_tax, ROW)
        assert list(result.items()) == [*KEPT.items(), ("gross", 10.0)]
        with pytest.raises(FlowInputError, match="price"):
            await engine.execute(with_tax, {"id": 7, "price": "free"})


@pytest.mark.parametrize(
    ("hint", "given", "expected"),
    [
        (list[Priced], [ROW], [KEPT]),
        (dict[str, Priced], {"a": ROW}, {"a": KEPT}),
        (Priced | None, ROW, KEPT),
        (tuple[Priced, Priced], [ROW, ROW], (KEPT, KEPT)),
        (Basket, {"row": ROW}, Basket(KEPT)),
        (Priced, {"price": 1, 2: "b"}, {"price": 1.0, 2: "b"}),
        (
            Priced,
            {"price": 1, "due": "20240301", "a": "20240301"},
            {"price": 1.0, "due": date(2024, 3, 1), "a": "20240301"},
        ),
        (Tree, *[{"name": "a", "children": [{"name": "b", "children": []}]}] * 2),
        (Cat | Dog, *[{"kind": "dog", "age": 3}] * 2),
        (Annotated[Cat | Dog, Field(discriminator="kind")], *[{"kind": "dog", "age": 3}] * 2),
        (Renamed, {"Price": "8", "id": 7}, {"id": 7, "price": 8.0}),
    ],
)
def test_keys_are_kept_wherever_the_typed_dict_is_in_a_hint(hint, given, expected):
    assert coerce_input(taking(hint), given) == expected


def test_a_setting_of_pydantic_decides_where_there_is_one():
    assert coerce_input(taking(Ignoring), ROW) == {"price": 8.0}
    with pytest.raises(FlowInputError, match="id"):
        coerce_input(taking(Forbidding), ROW)


def test_a_model_validates_its_fields_as_it_does_by_itself():
    given = {"first": ROW, "last": ROW}
    assert coerce_input(taking(Order), given) == Order.model_validate(given)


def test_one_flow_serves_both_kinds_of_callers():
    same = taking(list[Priced])
    for _ in range(2):
        assert coerce_input(same, ExternalInput([ROW])) == [{"price": 8.0}]
        assert coerce_input(same, [ROW]) == [KEPT]


def test_a_worker_keeps_the_keys():
    async def scenario(_sim, coordinator):
        assert await coordinator.execute(keys_of, ROW) == list(ROW)
        assert [keys async for keys in coordinator.map(keys_of, [ROW] * 5)] == [list(ROW)] * 5

    run_cluster(scenario, [keys_of])


@pytest.mark.system
@pytest.mark.parametrize("protocol", [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_a_server_drops_the_keys(protocol):
    @flow
    def rows(value: Priced | list[Priced]) -> list[str]:
        return list(value)

    async with protocol[0](flows=[rows]) as server, protocol[1](server.address) as client:
        assert await client.call("rows", ROW) == ["price"]


@pytest.mark.parametrize("consumed", [keys_of, flow(taking(Priced) | list)])
async def test_a_consumer_drops_the_keys_of_single_records_and_of_batches(consumed):
    broker = Broker(*[json.dumps(ROW).encode()] * 200)
    async with ScriptedConsumer(broker, consumed, concurrency=50):
        await until(lambda: len(broker.settled) == 200)
    assert {each.result for each in broker.settled} == {b'["price"]'}


def test_holon_run_keeps_the_keys_and_does_not_call_them_ignored(tmp_path):
    file = tmp_path / "priced_rows.py"
    file.write_text(
        "from typing import TypedDict\nfrom holon_actors import flow\n"
        "class Priced(TypedDict):\n    price: float\n"
        "@flow\ndef same(row: Priced) -> dict:\n    return row\n"
    )
    ended = runner().invoke(cli, ["run", str(file), "--input", json.dumps(ROW)])
    assert json.loads(ended.stdout) == KEPT
    assert "customer" not in ended.stderr


def test_only_keys_that_are_dropped_or_look_misspelled_are_reported():
    (typo,) = InputTypes(with_tax).fit({**ROW, "duee": "2024-03-01"}).unknown_keys
    assert (typo.path, typo.meant, typo.kept) == ("$.duee", "due", True)
    in_model = InputTypes(taking(Order)).fit({"first": {"price": 1, "id": 7}, "last": {"price": 1}})
    assert [(key.path, key.kept) for key in in_model.unknown_keys] == [("$.first.id", False)]
