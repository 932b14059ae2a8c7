"""Results of the types that pydantic takes as input, over HTTP and gRPC alike."""

from __future__ import annotations

from collections import deque
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Interface, IPv6Network
from typing import Any

import aiohttp
import jsonschema
import pytest
from pydantic import BaseModel, ConfigDict, Field, HttpUrl, computed_field

from holon_actors import Flow, flow
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer


def echo(kind: Any) -> Flow[Any, Any]:
    def same(value: Any) -> Any:
        return value

    same.__annotations__ = {"value": kind, "return": kind}
    return flow(same)


class Size(BaseModel):
    area: int


class Box(BaseModel):
    model_config = ConfigDict(extra="forbid")

    secret: str = Field(exclude=True)
    side: int

    @computed_field  # type: ignore[prop-decorator]
    @property
    def size(self) -> Size:
        return Size(area=self.side**2)


@flow
def boxes(side: int) -> list[Box]:
    return [Box(secret="hidden", side=side)]  # of a test


@pytest.mark.system
async def test_a_result_has_its_computed_fields_and_fits_its_schema() -> None:
    async with HttpServer(flows=[boxes]) as server, HttpClient(server.address) as client:
        found = await client.call("/boxes", 3)
    assert found == [{"side": 3, "size": {"area": 9}}]
    jsonschema.validate(found, boxes.output_schema())
    async with GrpcServer(flows=[boxes]) as other, GrpcClient(other.address) as caller:
        assert await caller.call("boxes", 3) == found


def test_an_input_needs_its_excluded_fields_and_has_no_computed_ones() -> None:
    schema = echo(Box).input_schema()
    assert schema["required"] == [*schema["properties"]] == ["secret", "side"]


@pytest.mark.system
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (IPv4Address, "127.0.0.1"),
        (IPv4Interface, "127.0.0.1/8"),
        (IPv6Network, "::1/128"),
        (HttpUrl, "http://localhost/a?b=c"),
        (deque[int], [1, 2]),
    ],
)
async def test_what_a_flow_takes_it_can_return(kind: Any, value: Any) -> None:
    flows = {"echo": echo(kind)}
    async with HttpServer(flows=flows) as server, HttpClient(server.address) as client:
        assert await client.call("/echo", value) == value
    async with GrpcServer(flows=flows) as other, GrpcClient(other.address) as caller:
        assert await caller.call("echo", value) == value


@pytest.mark.system
@pytest.mark.parametrize("number", ["1e9999999999999999999", "1e-9999999999999999999"])
async def test_a_number_beyond_any_decimal_is_wrong_input(number: str) -> None:
    server = HttpServer(flows={"echo": echo(Decimal)})
    async with server, aiohttp.ClientSession(server.address) as web:
        sent = {"Content-Type": "application/json"}
        async with web.post("/echo", data=number, headers=sent) as response:
            assert response.status == 422
            assert "valid decimal" in (await response.json())["detail"]
