"""For random types and values, what leaves has the declared fields and fits its description."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import msgpack
import pytest
from jsonschema import Draft202012Validator
from pydantic import BaseModel, ByteSize, Field

from holon_actors.integrations.grpc import GrpcClient, GrpcServer, proto_of
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.typed_values.result_encoder import ResultEncoder
from tests.integrations.result_kinds import STYLES, Kinds, Sample
from tests.integrations.test_round_trips import results_of
from tests.support.soak import runs


def case_of(seed: int) -> tuple[Any, list[Sample]]:
    """Return a type, with a value in each style and two in which the styles are mixed."""
    kinds = Kinds(seed)
    kind, samples = kinds.result(), []
    for styles in [*([each] for each in STYLES), STYLES, STYLES]:
        kinds.styles = styles
        samples.append(kind.sample())
    return kind.hint, samples


def flows_of(hint: Any, samples: list[Sample]) -> dict[str, Any]:
    async def one(number: int) -> Any:
        return samples[number][0]

    async def each() -> Any:
        for value, _ in samples:
            yield value

    one.__annotations__ = {"number": int, "return": hint}
    each.__annotations__ = {"return": AsyncIterator[hint]}
    return {"one": one, "each": each}


def check_described(document: Any, path: str, media_type: str, value: Any) -> None:
    schema = document["paths"][path]["post"]["responses"]["200"]["content"][media_type]["schema"]
    Draft202012Validator(schema | {"components": document["components"]}).validate(value)


@pytest.mark.parametrize("seed", range(runs(2000, quick=60)))
def test_a_result_is_encoded_with_exactly_its_declared_fields(seed: int) -> None:
    hint, samples = case_of(seed)
    encoder = ResultEncoder(hint)
    for value, sent in samples:
        assert json.loads(encoder.json(value)) == sent
        assert encoder.values(value) == sent


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("seed", range(runs(300, quick=12)))
async def test_http_and_grpc_send_the_declared_fields_in_calls_stored_answers_and_streams(
    seed: int,
) -> None:
    hint, samples = case_of(seed)
    flows, expected = flows_of(hint, samples), [sent for _, sent in samples]
    for serve, connect in [(HttpServer, HttpClient), (GrpcServer, GrpcClient)]:
        async with serve(flows=flows) as server, connect(server.address) as client:
            for number, sent in enumerate(expected):
                for key in (None, f"key{number}", f"key{number}"):
                    assert await client.call("one", number, idempotency_key=key) == sent
            assert [item async for item in client.stream("each")] == expected


@pytest.mark.system
@pytest.mark.parametrize("seed", range(1000, 1000 + runs(300, quick=12)))
async def test_openapi_describes_what_is_sent_and_msgpack_has_the_same(seed: int) -> None:
    hint, samples = case_of(seed)
    expected = [sent for _, sent in samples]
    async with (
        HttpServer(flows=flows_of(hint, samples)) as server,
        aiohttp.ClientSession(server.address) as session,
    ):
        async with session.get("/openapi.json") as response:
            document = await response.json()
        check_described(document, "/each", "application/x-ndjson", expected)
        for number, sent in enumerate(expected):
            check_described(document, "/one", "application/json", sent)
            key = {"Idempotency-Key": f"key{number}"}
            for more in ({}, key, key):
                headers = {"Accept": "application/msgpack"} | more
                async with session.post("/one", json=number, headers=headers) as answer:
                    assert msgpack.unpackb(await answer.read()) == sent


@pytest.mark.parametrize("seed", range(2000, 2000 + runs(100, quick=4)))
async def test_a_consumer_writes_the_declared_fields_also_of_a_stored_result(seed: int) -> None:
    hint, samples = case_of(seed)
    for number, (_, sent) in enumerate(samples):
        content = b"%d" % number
        written = await results_of(flows_of(hint, samples)["one"], content, content)
        assert [json.loads(each or "null") for each in written] == [sent, sent]


class Masked(BaseModel):
    card: str = Field(exclude=True)
    shown: str = Field(serialization_alias="card")
    size: ByteSize


@pytest.mark.system
async def test_fields_keep_their_numbers_if_one_is_sent_under_the_name_of_an_excluded_one() -> None:
    sent = {"card": "**34", "size": 5}
    flows = flows_of(Masked, [({"card": "1234", "shown": "**34", "size": 5}, sent)])
    lines = {line.strip() for line in proto_of(flows).splitlines()}
    assert lines >= {"reserved 1;", "optional string card = 2;", "google.protobuf.Value size = 3;"}
    async with GrpcServer(flows=flows) as server, GrpcClient(server.address) as client:
        assert await client.call("one", 0) == sent
