"""The OpenAPI document of flows with classes in their types."""

from __future__ import annotations

import json
import math
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any, Literal

import aiohttp
import pytest
from jsonschema import Draft202012Validator
from pydantic import Field

from holon_actors import flow
from holon_actors.integrations.http import HttpClient, HttpServer


class Shop:
    @dataclass
    class Problem:
        order: int


class School:
    @dataclass
    class Problem:
        question: str


@dataclass
class Cat:
    kind: Literal["cat"]


@dataclass
class Dog:
    kind: Literal["dog"]


@flow
def complain(problems: list[Shop.Problem]) -> None: ...


@flow(pure=True)
def solve(problems: list[School.Problem], hints: int = 0) -> None: ...


@flow
def feed(pets: list[Annotated[Cat | Dog, Field(discriminator="kind")]]) -> None: ...


async def document_of(*flows: Any) -> Any:
    async with (
        HttpServer(flows=[*flows], tokens=["secret"]) as server,
        aiohttp.ClientSession(server.address, headers={"Authorization": "Bearer secret"}) as web,
        web.get("/openapi.json") as response,
    ):
        return await response.json()


async def test_classes_with_one_name_keep_their_own_schemas() -> None:
    document = await document_of(complain, solve)

    def takes(place: Any, value: Any) -> bool:
        schema = place["schema"] | {"components": document["components"]}
        return bool(Draft202012Validator(schema).is_valid(value))

    body = document["paths"]["/complain"]["post"]["requestBody"]["content"]["application/json"]
    query = document["paths"]["/solve"]["get"]["parameters"][0]["content"]["application/json"]
    values = {"order": 1}, {"question": "why"}
    assert [takes(body, [each]) for each in values] == [True, False]
    assert [takes(query, [each]) for each in values] == [False, True]
    assert "status" in document["components"]["schemas"]["Problem"]["required"]


@pytest.mark.slow
async def test_a_discriminator_refers_to_the_components() -> None:
    text = json.dumps(await document_of(feed, solve))
    assert '"cat": "#/components/schemas/Cat"' in text
    assert "$defs" not in text


async def test_generated_clients_learn_that_a_token_is_needed() -> None:
    document = await document_of(feed)
    ((name,),) = document["security"]
    assert document["components"]["securitySchemes"][name] == {"type": "http", "scheme": "bearer"}


async def test_a_duration_in_a_result_is_what_the_schema_allows() -> None:
    def twice(span: timedelta) -> list[timedelta]:
        return [span, span]

    answer = (await document_of(twice))["paths"]["/twice"]["post"]["responses"]["200"]
    check = Draft202012Validator(answer["content"]["application/json"]["schema"])
    async with HttpServer(flows=[twice]) as server, HttpClient(server.address) as client:
        assert check.is_valid(await client.call("twice", "PT90S"))


@dataclass
class Budget:
    limit: float = math.inf


async def test_a_default_that_json_lacks_is_left_out() -> None:
    def plan(budget: Budget) -> None: ...

    assert "Infinity" not in json.dumps(await document_of(plan))


async def test_an_object_in_a_query_is_described_as_it_is_read() -> None:
    @flow(pure=True)
    def ask(problem: School.Problem, hints: int = 0) -> str:
        return problem.question

    problem, hints, _ = (await document_of(ask))["paths"]["/ask"]["get"]["parameters"]
    assert ("schema" in problem, "schema" in hints) == (False, True)
    assert [*problem["content"]] == ["application/json"]
    async with (
        HttpServer(flows=[ask]) as server,
        aiohttp.ClientSession(server.address) as web,
        web.get("/ask", params={"problem": json.dumps({"question": "why"})}) as response,
    ):
        assert await response.json() == "why"
