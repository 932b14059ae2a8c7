"""What a flow returns is what its schema says, and the next flow reads the same from it."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

import pytest
from jsonschema import validate
from pydantic import AliasChoices, BaseModel, Field, RootModel

from holon_actors import flow
from holon_actors.errors import ResultNotJson
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.typed_values.served_values import served_json
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.waiting import until


class Person(BaseModel):
    first_name: str = Field(alias="firstName")
    age: int = Field(validation_alias=AliasChoices("years", "old"))
    town: str = Field(serialization_alias="city")


class Team(BaseModel):
    all_members: RootModel[list[Person]] = Field(alias="allMembers")
    roles: dict[str, Person]


ADA = {"firstName": "Ada", "years": 36, "town": "London"}
TEAM = {"allMembers": [ADA], "roles": {"lead": ADA}}


@flow
def same_team(team: Team) -> Team:
    return team


@flow
def either(team: Team) -> Team | int:
    return team


@dataclass
class File:
    content: bytes


@flow
def reverse(file: File) -> File:
    return File(file.content[::-1])


@pytest.mark.system
@pytest.mark.parametrize("served", [same_team, either])
@pytest.mark.parametrize("way", [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_models_are_read_and_sent_by_their_aliases_also_in_stored_answers(
    way: Any, served: Any
) -> None:
    validate(TEAM, served.input_schema())
    ada = {"firstName": "Ada", "age": 36, "city": "London"}
    sent = {"allMembers": [ada], "roles": {"lead": ada}}
    async with way[0](flows={"it": served}) as server, way[1](server.address) as client:
        for key in (None, "k", "k"):
            assert await client.call("it", Team.model_validate(TEAM), idempotency_key=key) == sent


@pytest.mark.system
@pytest.mark.parametrize("content", [b"", b"hi", b"\xfb\xff\x00", b"\xff"])
async def test_a_flow_gets_the_bytes_that_a_client_sends_as_json(content: bytes) -> None:
    def digits(data: bytes, text: str) -> str:
        return data.hex() + text

    async with HttpServer(flows=[digits]) as server, HttpClient(server.address) as client:
        assert await client.call("digits", [content, "aGk="]) == content.hex() + "aGk="


async def results_of(function: Any, *contents: bytes, **options: Any) -> list[Any]:
    """Return what a consumer writes for messages that all have one idempotency key."""
    broker = Broker(*contents)
    for message in broker.new:
        message.headers = {"idempotency-key": "k"}
    async with ScriptedConsumer(broker, function, concurrency=1, **options):
        await until(lambda: len(broker.settled) == len(contents))
    assert {each.reason for each in broker.settled} == {None}
    return [each.result for each in broker.settled]


async def test_the_next_consumer_gets_the_bytes_of_a_result_also_of_a_stored_one() -> None:
    first, stored = await results_of(reverse, *[b'{"content": "hi"}'] * 2)
    assert first == stored
    (second,) = await results_of(reverse, stored)
    assert json.loads(second) == {"content": "aGk="}


async def test_a_result_that_nobody_wants_needs_no_json_form() -> None:
    assert await results_of(lambda _: object(), b"1", output=None) == [None]


def test_what_has_no_json_form_is_named_with_its_place() -> None:
    with pytest.raises(ResultNotJson, match=r"\$\.a\[1\]"):
        served_json({"a": [b"", object()]})


def test_text_beside_bytes_stays_text() -> None:
    name = b"\xff\xfe".decode("utf-8", "surrogateescape")
    assert json.loads(served_json([name, b"hi", name + "a"])) == [name, "aGk=", name + "a"]
