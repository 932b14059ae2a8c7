"""An untyped `Response` in a union does not switch off the hiding of fields, in any protocol."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any

import pytest
from pydantic import BaseModel

from holon_actors import flow, flows, needs, resource
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import Response
from tests.integrations.http.kit import in_process
from tests.integrations.scripted_broker import Broker
from tests.integrations.test_conversions import settled_by


class User(BaseModel):
    name: str


@dataclass
class StoredUser:
    name: str
    password: str


SHOWN = {"name": "Ada"}
ROW = {"name": "Ada", "password": "private"}
KEYS = (None, "key", "key")  # The second call with the key gets the stored result.
# A hint, what the flow returns, and what the client gets.
RESULTS = [
    (User | Response, ROW, SHOWN),
    (User | Response, StoredUser(**ROW), SHOWN),
    (User | Response, Response(ROW), ROW),
    (Response[Any] | User | None, ROW, SHOWN),
    (Annotated[User | Response, "a user"], ROW, SHOWN),
    (list[User] | Response, [ROW], [SHOWN]),
    (list[User] | Response, Response([ROW]), [ROW]),
    (list[User | Response], [ROW, Response(ROW)], [SHOWN, ROW]),
    (dict[str, User | Response], {"a": ROW}, {"a": SHOWN}),
    (User | Response[User], Response(ROW), SHOWN),
    (User | Response, None, None),
    (User | Response, "no user", "no user"),
    (User | Response, Response({"error": "no user"}), {"error": "no user"}),
    (User | dict | Response, ROW, ROW),
    (dict | Response, ROW, ROW),
    (Any | Response, ROW, ROW),
    (Response | None, Response(ROW), ROW),
    (str | Response, 3, 3),
    (Response, ROW, ROW),
]
with_each_result = pytest.mark.parametrize(("hint", "result", "sent"), RESULTS)


def make_flow(hint, result):
    def read(name: str) -> hint:
        return result

    return flow(read)


@with_each_result
async def test_http_cuts_only_a_value_that_is_in_no_response(hint, result, sent):
    async with in_process([make_flow(hint, result)]) as http:
        for key in KEYS:
            headers = {} if key is None else {"Idempotency-Key": key}
            assert (await http.post("/read", json="Ada", headers=headers)).json() == sent


@pytest.mark.system
@pytest.mark.parametrize(("hint", "result", "sent"), RESULTS[:3])
async def test_grpc_sends_the_same_fields(hint, result, sent):
    server = GrpcServer(flows=[make_flow(hint, result)])
    async with server, GrpcClient(server.address) as client:
        for key in KEYS:
            assert await client.call("read", "Ada", idempotency_key=key) == sent


@pytest.mark.parametrize("options", [{}, {"output_key": lambda _: b"key"}, {"split": True}])
@pytest.mark.parametrize(("result", "sent"), [([ROW], [SHOWN]), (Response([ROW]), [ROW])])
async def test_a_consumer_writes_the_same_fields(result, sent, options):
    broker = Broker(*[b'"Ada"'] * 3)
    for message in broker.new[1:]:
        message.key = b"in order"
        message.headers = {"idempotency-key": "key"}
    for settled in await settled_by(broker, make_flow(list[User] | Response, result), **options):
        written = settled.outputs[0].value if settled.outputs else settled.result
        assert json.loads(written) == (sent[0] if "split" in options else sent)


@pytest.mark.parametrize(("result", "sent"), [(ROW, SHOWN), (Response(ROW), ROW)])
async def test_the_same_holds_for_a_result_that_is_encoded_within_its_resources(result, sent):
    @resource(scope="call")
    def session():
        yield

    @flow
    def read(*, _=needs(session)) -> User | Response:
        return result

    async with in_process([read]) as http:
        assert (await http.post("/read")).json() == sent


async def test_a_mapped_flow_hides_the_fields_of_each_row():
    served = {"read": flows.map(make_flow(User | Response, ROW))}
    async with in_process(served) as http:
        assert (await http.post("/read", json=["Ada", "Ada"])).json() == [SHOWN, SHOWN]


@pytest.mark.parametrize("hint", [Iterator[Response | User], User | Iterator[Response | User]])
async def test_a_stream_cuts_all_items_but_its_response(hint):
    def yielding() -> hint:
        yield Response(ROW)
        yield ROW

    def returning() -> hint:
        return yielding()

    async with in_process([yielding, returning]) as http:
        for path in ("/yielding", "/returning"):
            lines = (await http.post(path)).text.splitlines()
            assert list(map(json.loads, lines)) == [ROW, SHOWN]
