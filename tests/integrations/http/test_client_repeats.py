"""`HttpClient` runs a flow once, with the input that it was given, whatever stands between them."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from holon_actors import flow
from holon_actors.integrations.http import (
    HttpCallError,
    HttpClient,
    HttpServer,
    HttpServerUnreachable,
)
from holon_actors.serving import Code


@asynccontextmanager
async def scripted(*responses) -> AsyncIterator[tuple[HttpClient, list[str]]]:
    """Yield a client, and the requests of its server. The response None breaks the connection."""
    seen, left = [], list(responses)

    async def respond(request):
        seen.append(f"{request.method} {request.path}")
        await request.read()
        response = left.pop(0) if left else web.json_response("done")
        if response is None:
            request.transport.close()
        return web.Response() if response is None else response

    async with RawTestServer(respond) as server, HttpClient(str(server.make_url(""))) as client:
        yield client, seen


def redirect(status, location):
    return web.Response(status=status, headers={"Location": location})


def draining():
    return web.json_response({"type": "urn:holon:draining", "detail": "later"}, status=503)


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE", "POST"])
async def test_a_request_whose_connection_broke_is_repeated_only_with_a_key(method):
    async with scripted(web.Response(), None, None) as (client, seen):
        await client.call("/warm")
        with pytest.raises(HttpServerUnreachable):
            await client.call(f"{method} /a")
        assert len(seen) == 2
        assert await client.call(f"{method} /a", idempotency_key="k") == "done"


async def test_the_503_of_a_proxy_is_retried_only_with_a_key():
    async with scripted(web.Response(status=503), web.Response(status=503)) as (client, _):
        with pytest.raises(HttpCallError) as caught:
            await client.call("/pay", 1)
        assert caught.value.code is Code.OUTCOME_UNKNOWN
        assert await client.call("/pay", 1, idempotency_key="k") == "done"


async def test_a_rejection_after_a_redirect_does_not_repeat_the_first_request():
    async with scripted(draining(), redirect(303, "/b"), draining()) as (client, seen):
        with pytest.raises(HttpCallError):
            await client.call("/a", 1)
    assert seen == ["POST /a", "POST /a", "GET /b"]


@pytest.mark.parametrize(
    ("path", "status", "to"), [("/a", 301, "/b"), ("/a", 302, "/v2/a"), ("GET /a", 308, "/a/")]
)
async def test_a_redirect_that_would_drop_the_input_is_not_followed(path, status, to):
    async with scripted(redirect(status, to)) as (client, seen):
        with pytest.raises(HttpCallError, match="would drop the input"):
            await client.call(path, {"n": 1})
    assert len(seen) == 1


@pytest.mark.parametrize("value", [[], None, [1, None]])
async def test_without_a_schema_what_a_query_would_drop_is_rejected(value):
    async with scripted(web.Response(status=404)) as (client, seen):
        with pytest.raises(HttpCallError, match="a query cannot hold"):
            await client.call("DELETE /a", {"ids": value})
    assert seen == ["GET /openapi.json"]


@flow(http="GET /echo/{name}")
def echo(name: str, ids: list[int | None] | None = None, rows: list[list[int]] | None = None):
    return {"name": name, "ids": ids, "rows": rows}


async def test_a_dict_fills_the_query_and_the_path_exactly_or_is_rejected():
    async with HttpServer(flows=[echo]) as server, HttpClient(server.address) as client:
        for ids, rows in [([], [[1]]), ([1, None], [[]]), ([1], [[1], [2, 3]])]:
            fields = {"ids": ids, "rows": rows}
            assert await client.call("GET /echo/a", fields) == {"name": "a", **fields}
        assert (await client.call("GET /echo/{name}", {"name": "b?c"}))["name"] == "b?c"
        for path in ("GET /echo/{name}", "GET /echo/../echo/a"):
            with pytest.raises(HttpCallError, match="path"):
                await client.call(path)


def running_job():
    job = {"id": "7", "flow": "order", "status": "running"}
    return web.json_response(job, status=202, headers={"Location": "/jobs/7"})


@pytest.mark.parametrize("status", [500, 502, 503, 504])
async def test_a_client_keeps_polling_its_job_after_the_error_of_a_proxy(status):
    finished = web.json_response({"id": "7", "result": "shipped"})
    async with scripted(running_job(), web.Response(status=status), finished) as (client, seen):
        assert await client.call("/order", 1) == "shipped"
    assert seen == ["POST /order", "GET /jobs/7", "GET /jobs/7"]


@pytest.mark.parametrize(("status", "problem"), [(404, {}), (500, {"instance": "urn:uuid:1"})])
async def test_any_other_error_of_a_poll_is_raised(status, problem):
    failure = web.json_response({"detail": "no", **problem}, status=status)
    async with scripted(running_job(), failure) as (client, _):
        with pytest.raises(HttpCallError) as caught:
            await client.call("/order", 1)
    assert caught.value.status == status


@pytest.mark.parametrize("status", [502, 504])
async def test_a_call_is_not_repeated_after_a_502_or_504_even_with_a_key(status):
    async with scripted(web.Response(status=status)) as (client, seen):
        with pytest.raises(HttpCallError):
            await client.call("/pay", 1, idempotency_key="k")
    assert seen == ["POST /pay"]
