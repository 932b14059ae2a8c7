"""No reply over gRPC has a field that its class hides."""

from collections.abc import Iterator
from typing import Any

import pytest
from pydantic import BaseModel, Field, field_serializer

from holon_actors import flow
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.persistence.codec import values


class Card(BaseModel):
    number: str
    pin: str = Field(exclude=True)

    @field_serializer("number")
    def _last_digits(self, number: str) -> str:
        return number[-2:]


CARD = Card(number="visa-42", pin="p1n")


@pytest.mark.system
@pytest.mark.parametrize("hint", [Card, Any])
async def test_results_jobs_and_streams_hide_excluded_and_masked_fields(hint, tmp_path):
    async def one():
        return CARD

    def many():
        yield CARD

    values.allow_type(Card)  # With the hint `Any`, no flow names the class.
    one.__annotations__["return"], many.__annotations__["return"] = hint, Iterator[hint]
    served = [one, many, flow(one, name="job", durable=True)]
    server = GrpcServer(flows=served, store=tmp_path / "jobs.db")
    async with server, GrpcClient(server.address) as client:
        replies = [item async for item in client.stream("many")]
        for name in ("one", "job"):
            replies += [await client.call(name, idempotency_key=key) for key in (None, name, name)]
    assert replies == [{"number": "42"}] * 7
