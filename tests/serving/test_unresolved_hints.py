"""Which hints a server or a consumer has to resolve before it starts."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, NamedTuple

import pytest
from pydantic import BaseModel
from typing_extensions import TypedDict

from holon_actors import ConfigError, flow, flows, needs, resource
from holon_actors.integrations.grpc import GrpcServer
from holon_actors.integrations.http import HttpServer
from holon_actors.integrations.redis import RedisStreamConsumer

if TYPE_CHECKING:
    from decimal import Decimal as Missing


@dataclass
class Line:
    price: Missing


@dataclass
class Tree:
    unit: ClassVar[Missing]
    children: list[Tree]


class Cart(TypedDict):
    lines: list[Line]


class Pair(NamedTuple):
    price: Missing


class Order(BaseModel):
    price: Missing


def declaring(result="int", parameter="int"):
    def work(value):
        return value

    work.__annotations__ = {"value": parameter, "return": result}
    return flow(work)


@resource
def rate() -> Missing:
    return 2


def with_resource(value: int, *, rate: Missing = needs(rate), clock: Missing | None = None) -> int:
    return value


def consumer(served, **options):
    return RedisStreamConsumer(
        url="redis://127.0.0.1:1", stream="s", group="g", flow=served, **options
    )


@pytest.fixture(params=[HttpServer, GrpcServer, RedisStreamConsumer])
def serve(request):
    if request.param is RedisStreamConsumer:
        return lambda served: consumer(served, output="results")
    return lambda served: request.param(flows={"work": served})


HINTS = ["Missing", "list[Missing] | None", list["Missing"], "Line", "Cart", "Pair", "Order"]
UNRESOLVED = declaring("Missing")


@pytest.mark.parametrize("hint", HINTS, ids=str)
def test_an_unresolved_name_in_a_result_or_a_parameter_is_refused(serve, hint):
    with pytest.raises(ConfigError, match=r"Missing.*all fields.*TYPE_CHECKING"):
        serve(declaring(result=hint))
    with pytest.raises(ConfigError, match=r"Missing.*not be validated"):
        serve(declaring(parameter=hint))


@pytest.mark.parametrize(
    "served",
    [
        UNRESOLVED | flows.tap(str),
        UNRESOLVED | flows.when(bool, declaring()),
        flows.map(UNRESOLVED.result()),
        flows.parallel(a=UNRESOLVED),
        flows.fallback(declaring(), UNRESOLVED),
    ],
    ids=repr,
)
def test_a_result_that_a_composition_passes_on_counts(serve, served):
    with pytest.raises(ConfigError, match="the return hint 'Missing'"):
        serve(served)


@pytest.mark.parametrize(
    "served",
    [
        with_resource,
        UNRESOLVED | declaring(parameter="Missing"),
        declaring() | flows.tap(UNRESOLVED),
        declaring("Tree", "Tree"),
        str.upper,
    ],
    ids=["resource", "inner stage", "tap", "class variable", "built-in"],
)
def test_a_hint_that_decides_nothing_may_stay_unresolved(serve, served):
    assert serve(served) is not None


def test_a_route_lets_callers_fill_keyword_only_parameters():
    with pytest.raises(ConfigError, match="parameter 'clock'"):
        HttpServer(flows={"POST /work": with_resource})


def test_a_consumer_needs_no_hint_for_what_it_does_not_convert():
    consumer(UNRESOLVED)
    consumer(UNRESOLVED, output="results", encode=str)
    consumer(declaring(parameter="Missing"), decode=int)
