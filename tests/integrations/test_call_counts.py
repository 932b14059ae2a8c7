"""The counters of served flows exist from the start, and have calls for which no flow has run."""

from __future__ import annotations

import re

import grpc
import pytest

from holon_actors import Unauthenticated, flow
from holon_actors.integrations.grpc import GrpcServer
from holon_actors.integrations.http import HttpServer
from holon_actors.mesh import MeshNode
from holon_actors.mesh.messages import CallFlow
from holon_actors.serving import Code
from tests.integrations.http.kit import serving
from tests.integrations.scripted_broker import Broker, ScriptedConsumer

pytestmark = pytest.mark.system
SERIES = re.compile(
    r'^holon_(?:flow|unmatched)_calls_total\{(?:flow="(.*)",)?code="(.*)"} (\d+)', re.MULTILINE
)


@flow
def double(x: int) -> int:
    return 2 * x


def user(credentials) -> str:
    if credentials.token == "outage":
        raise ConnectionError("the database is down")
    if credentials.token != "good":
        raise Unauthenticated("unknown")
    return "ada"


def counted(server) -> dict[str, int]:
    found = SERIES.findall(server.metrics())
    return {f"{name} {code}".strip(): int(count) for name, code, count in found if count != "0"}


@pytest.mark.parametrize(
    "make",
    [
        lambda: HttpServer(flows=[double]),
        lambda: GrpcServer(flows=[double]),
        lambda: MeshNode(name="node", port=0, flows=[double]),
        lambda: ScriptedConsumer(Broker(), double),
    ],
    ids=["http", "grpc", "mesh", "consumer"],
)
async def test_the_series_of_a_flow_exist_before_its_first_call(make):
    async with make() as server:
        lines = server.metrics().splitlines()
    assert all(f'holon_flow_calls_total{{flow="double",code="{code}"}} 0' in lines for code in Code)
    assert 'holon_flow_seconds_count{flow="double"} 0' in lines


async def test_http_counts_each_error_once_and_keeps_no_unknown_name():
    good = {"Authorization": "Bearer good"}
    served = {"/double": double, "/odd": lambda: object()}
    async with serving(
        served, authenticate=user, tokens=["good", "outage", "bad"], max_body=9
    ) as send:
        replies = [
            await send("POST /double", headers={"Authorization": f"Bearer {token}"})
            for token in ("outage", "bad", "wrong")
        ]
        replies += [
            await send(
                "POST /double", headers=good | {"Content-Type": "application/json"}, data=data
            )
            for data in ("{", "1" * 10, '"a"')
        ]
        replies.append(await send("POST /double", headers=good | {"Content-Type": "image/png"}))
        replies.append(await send("POST /double", headers=good | {"Accept": "image/png"}))
        replies += [
            await send(line, headers=good) for line in ("GET /no", "PUT /double", "POST /odd")
        ]
        replies += [await send("GET /no"), await send("OPTIONS /double", headers=good)]
        await send.server.drain()
        replies.append(await send("POST /double", headers=good, json=1))
        statuses = [each.status for each in replies]
        assert statuses == [500, 401, 401, 400, 413, 422, 415, 406, 404, 405, 500, 401, 204, 503]
        assert counted(send.server) == {
            "double failed": 1,
            "double rejected": 2,
            "double invalid-input": 5,
            "double draining": 1,
            "odd failed": 1,
            "not-found": 2,
            "rejected": 1,
        }


async def test_grpc_counts_them_too():
    server = GrpcServer(flows=[double], authenticate=user, tokens=["good", "outage", "bad"])
    async with server, grpc.aio.insecure_channel(server.address) as channel:
        calls = [("double", token) for token in ("outage", "bad", "wrong", "good")]
        for name, token in [*calls, ("no", "good"), ("no", "wrong")]:
            method = channel.unary_unary(f"/holon.Flows/{name}")
            with pytest.raises(grpc.aio.AioRpcError):
                await method(b"\xff", metadata=[("authorization", f"Bearer {token}")])
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        await check(b"")
        assert counted(server) == {
            "double failed": 1,
            "double rejected": 2,
            "double invalid-input": 1,
            "not-found": 1,
            "rejected": 1,
        }


async def test_a_node_counts_them_too_and_has_the_series_of_a_flow_that_is_added():
    async with MeshNode(name="node", port=0, flows=[double]) as node:
        for name, version in (("no", None), ("double", "9")):
            await node._actor.ref.ask(CallFlow(flow=name, version=version, input=1, number=1))
        assert counted(node) == {"not-found": 1, "double not-found": 1}
        node._catalog.add("again", double)
        assert 'holon_flow_calls_total{flow="again",code="failed"} 0' in node.metrics()
