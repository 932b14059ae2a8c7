"""Flows that set the status, headers and cookies of their responses, in both shells."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator

import httpx
import pytest
from pydantic import BaseModel

from holon_actors import (
    ConfigError,
    Conflict,
    Rejected,
    Unauthenticated,
    current_call,
    flow,
    flows,
)
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import (
    Cookie,
    FileResponse,
    HttpClient,
    HttpServer,
    Response,
    Route,
    events,
)
from holon_actors.serving import MemoryStore, json_encoding
from tests.durable.bank import Account, action

PAGE = "https://app.example.com"
COOKIES = [Cookie("a", "1"), Cookie("b", "2")]
LINES = [f"{pair}; Path=/; Secure; HttpOnly; SameSite=Lax" for pair in ("a=1", "b=2")]


class Note(BaseModel):
    text: str


class Row(Note):
    owner: str = "hidden"


def create() -> Response[Note]:
    return Response(Row(text="tea"), status=201, headers={"X-Note": "größe"}, cookies=COOKIES)


def returning(result, route="GET /it", **options):
    async def it():
        if isinstance(result, Exception):
            raise result
        return result

    return [flow(it, http=route, **options)]


def assert_created(response):
    assert (response.status_code, response.json()) == (201, {"text": "tea"})
    assert (response.headers["x-note"], response.headers["cache-control"]) == ("größe", "no-store")
    assert response.headers.get_list("set-cookie") == LINES


async def test_a_response_has_its_settings_and_the_declared_fields(in_each_shell):
    async with in_each_shell([create]) as http:
        assert_created(await http.post("/create"))


async def test_the_default_status_is_that_of_the_route(in_each_shell):
    async with in_each_shell(returning(Response(1), Route("GET /it", status=202))) as http:
        response = await http.get("/it")
    assert (response.status_code, "cache-control" in response.headers) == (202, False)


async def test_a_status_replaces_the_204_of_a_route(in_each_shell):
    served = returning(Response(1, status=200), Route("GET /it", status=204))
    async with in_each_shell(served) as http:
        assert (await http.get("/it")).json() == 1


@pytest.mark.parametrize("status", [204, 205, 303, 304, 399])
async def test_some_statuses_have_cookies_and_no_body(in_each_shell, status):
    made = Response(1, status=status, cookies=COOKIES)
    if status in (303, 399):
        made = Response.redirect("/next", status, cookies=COOKIES)
    async with in_each_shell(returning(made)) as http:
        for _ in range(2):  # the connection is still in step
            response = await http.get("/it")
            assert (response.status_code, response.content) == (status, b"")
    assert response.headers.get("location") == made.headers.get("location")
    assert response.headers.get_list("set-cookie") == LINES
    assert "content-type" not in response.headers


async def test_a_cookie_has_its_attributes_and_headers_replace_the_defaults(in_each_shell):
    options = {"path": "/a", "domain": "example.com", "secure": False, "http_only": False}
    cookie = Cookie("a", "", max_age=0, same_site="strict", **options)
    headers = {"cache-control": "private", "date": "Mon, 01 Jan 2024 00:00:00 GMT"}
    async with in_each_shell(returning(Response(1, headers=headers, cookies=[cookie]))) as http:
        sent = (await http.get("/it")).headers
    assert sent["set-cookie"] == "a=; Max-Age=0; Domain=example.com; Path=/a; SameSite=Strict"
    assert {name: sent[name] for name in headers} == headers


async def test_only_the_final_result_counts(in_each_shell):
    def text_of(made: Response[Note]) -> str:
        return made.value.text

    served = {"/piped": flow(create) | text_of, "/both": flows.parallel([create, create])}
    async with in_each_shell(served) as http:
        piped, both = await http.post("/piped"), await http.post("/both")
    assert (piped.json(), both.json()) == ("tea", [{"text": "tea"}] * 2)
    for response in (piped, both):
        assert (response.status_code, "set-cookie" in response.headers) == (200, False)


async def test_a_file_has_the_settings_also_in_a_range_and_a_replay(in_each_shell, tmp_path):
    (path := tmp_path / "a.txt").write_text("content")

    @flow(http="GET /it")
    def it() -> Response[FileResponse]:
        return Response(FileResponse(path), headers={"etag": '"v1"'}, cookies=COOKIES)

    async with in_each_shell([it]) as http:
        part = await http.get("/it", headers={"Range": "bytes=3-", "If-Range": '"v1"'})
        keyed = [await http.get("/it", headers={"Idempotency-Key": "k"}) for _ in range(2)]
        content = (await http.get("/openapi.json")).json()["paths"]["/it"]["get"]["responses"]
    assert [each.text for each in (part, *keyed)] == ["tent", "content", "content"]
    for response in (part, *keyed):
        assert response.headers.get_list("set-cookie") == LINES
        assert response.headers["etag"] == '"v1"'
    assert [*content["200"]["content"]] == ["application/octet-stream", "*/*"]


async def test_openapi_shows_the_value_and_further_statuses(in_each_shell):
    texts = {201: "Made", 303: "Moved", 409: "Taken", 412: "Stale"}
    async with in_each_shell({Route("POST /notes", responses=texts): create}) as http:
        document = (await http.get("/openapi.json")).json()
    responses = document["paths"]["/notes"]["post"]["responses"]
    note = {"application/json": {"schema": {"$ref": "#/components/schemas/Note"}}}
    assert responses["200"]["content"] == responses["201"]["content"] == note
    assert {status: responses[str(status)]["description"] for status in texts} == texts
    assert "content" not in responses["303"]
    assert responses["412"]["content"] == responses["500"]["content"]
    assert [*flow(create).output_schema()["properties"]] == ["text"]


async def test_an_invalid_header_is_a_500_without_any_of_the_headers(in_each_shell):
    def greet(name: str) -> Response[str]:
        return Response(name, headers={"X-Fine": "1", "X-Name": name}, cookies=COOKIES)

    async with in_each_shell([greet]) as http:
        response = await http.post("/greet", json="a\r\nX-More: 1")
    assert response.status_code == 500
    assert not {"x-fine", "x-name", "x-more", "set-cookie"} & set(response.headers)


async def test_the_flow_and_authenticate_read_the_cookies_of_a_request(in_each_shell):
    def user(credentials) -> str:
        if "id" not in credentials.cookies:
            raise Unauthenticated("log in", headers={"www-authenticate": "Cookie"})
        return credentials.cookies["id"]

    def cookies() -> list[object]:
        return [current_call().caller, dict(current_call().cookies)]

    sent = [("Cookie", 'bad; id=ada; json={"a": 1}; =x'), ("Cookie", "id=bob;b64=YQ==; ID=")]
    async with in_each_shell([cookies], authenticate=user) as http:
        found = (await http.post("/cookies", headers=sent)).json()
        refused = await http.post("/cookies")
    assert found == ["ada", {"id": "ada", "json": '{"a": 1}', "b64": "YQ==", "ID": ""}]
    assert (refused.status_code, refused.headers["www-authenticate"]) == (401, "Cookie")
    assert current_call().cookies == {}


# --- rejections and idempotency keys ---


@pytest.mark.parametrize("status", [412, 499])
async def test_a_rejection_has_its_status_and_headers_also_in_a_replay(in_each_shell, status):
    error = Conflict("stale", status=status, headers={"ETag": '"2"'})
    async with in_each_shell(returning(error, "PUT /it")) as http:
        for key in ({}, {"Idempotency-Key": "k"}, {"Idempotency-Key": "k"}):
            response = await http.put("/it", headers=key)
            assert (response.status_code, response.headers["etag"]) == (status, '"2"')
            assert (response.json()["status"], response.json()["detail"]) == (status, "stale")


def too_many(_=None):
    raise Rejected("later", status=429, headers={"Retry-After": "7"})


@pytest.mark.system
async def test_the_rejection_of_an_entity_or_a_job_keeps_them(in_each_shell, tmp_path):
    message = action(too_many)

    async def ask() -> None:
        await Account.ref("ada").ask(message, id="stored")

    @flow(durable=True)
    async def job() -> None:
        await flows.step(too_many)

    engine = DurableEngine(tmp_path / "bank.db", entities=[Account])
    headers = {"Prefer": "wait=60", "Idempotency-Key": "k"}
    async with in_each_shell([ask, job], store=engine) as http:
        for path, sent in [("/ask", {}), ("/job", headers)] * 2:
            response = await http.post(path, headers=sent)
            assert (response.status_code, response.headers["retry-after"]) == (429, "7")


async def test_a_key_replays_status_headers_and_cookies(in_each_shell):
    runs = []

    def once() -> Response[Note]:
        runs.append(1)
        return create()

    async with in_each_shell([once]) as http:
        for _ in range(2):
            assert_created(await http.post("/once", headers={"Idempotency-Key": "k"}))
    assert runs == [1]


async def test_answers_without_settings_are_stored_as_earlier_versions_did(in_each_shell):
    class Store(MemoryStore):
        async def finish(self, key, answer, keep):
            assert json_encoding.loads(answer) == ["ok", 5]
            await super().finish(key, json_encoding.dumps(["ok", {"old": 1}]), keep)

    store = Store(lambda: 0.0)
    async with in_each_shell(returning(5), idempotency_store=store) as http:
        replies = [await http.get("/it", headers={"Idempotency-Key": "k"}) for _ in range(2)]
    assert [each.json() for each in replies] == [5, {"old": 1}]


# --- streams ---


def streaming(*items):
    @flow(http="GET /it")
    async def it() -> AsyncIterator[Response[Note] | Note]:
        for item in items:
            yield item

    return [it]


async def test_the_first_item_of_a_stream_has_its_settings(in_each_shell):
    async with in_each_shell(streaming(create(), Row(text="cake"))) as http:
        lines = await http.get("/it")
        as_events = await http.get("/it", headers={"Accept": "text/event-stream"})
    assert [*map(json.loads, lines.text.splitlines())] == [{"text": "tea"}, {"text": "cake"}]
    for response in (lines, as_events):
        assert (response.status_code, response.headers.get_list("set-cookie")) == (201, LINES)


async def test_a_stream_may_start_with_a_redirect_and_ends_there(in_each_shell):
    async with in_each_shell(streaming(Response.redirect("/next"), Row(text="cake"))) as http:
        response = await http.get("/it")
    assert (response.status_code, response.content) == (303, b"")


async def test_a_later_response_fails_the_stream(in_each_shell, caplog):
    async with in_each_shell(streaming(Note(text="tea"), create(), Note(text="cake"))) as http:
        response = await http.get("/it")
    first, last = map(json.loads, response.text.splitlines())
    assert (first, last["status"], response.status_code) == ({"text": "tea"}, 500, 200)
    assert "set-cookie" not in response.headers
    assert "only the first item" in caplog.text


@pytest.mark.system
async def test_settings_are_lost_once_events_have_begun(monkeypatch):
    monkeypatch.setattr(events, "ALIVE_S", 0.01)
    begun = asyncio.Event()

    async def late() -> AsyncIterator[Response[Note]]:
        await begun.wait()
        yield create()

    async with HttpServer(flows=[late]) as server, httpx.AsyncClient(trust_env=False) as http:
        accept = {"Accept": "text/event-stream"}
        async with http.stream("POST", f"{server.address}/late", headers=accept) as response:
            begun.set()
            body = await response.aread()
    assert (response.status_code, "set-cookie" in response.headers) == (200, False)
    without_comments = body.replace(b":\n\n", b"")  # One may come between any two events.
    assert without_comments == b'data: {"text":"tea"}\n\nevent: end\ndata: null\n\n'


@pytest.mark.system
async def test_the_client_follows_a_redirect_and_takes_no_202_of_a_flow_for_a_job():
    accepted = Response({"id": 7}, status=202, headers={"Location": "/jobs/7"})
    served = {"/old": lambda: Response.redirect("/it"), "GET /it": lambda: accepted}
    async with HttpServer(flows=served) as server, HttpClient(server.address) as client:
        assert await client.call("/old") == {"id": 7}


# --- CORS ---


@pytest.mark.parametrize("origins", [(), "*", [PAGE, "*"], ["null"]])
def test_credentials_need_named_origins(origins):
    with pytest.raises(ConfigError, match="cors_credentials"):
        HttpServer(flows=[create], cors=origins, cors_credentials=True)


async def test_listed_origins_may_send_credentials_and_read_the_headers(in_each_shell):
    origin, allowed = {"Origin": PAGE}, "access-control-allow-credentials"
    options = {"cors": [PAGE], "cors_credentials": True, "tokens": ["t"]}
    varied = returning(Response(1, headers={"vary": "Cookie"}))
    async with in_each_shell([create, too_many, *varied], **options) as http:
        asking = origin | {"Access-Control-Request-Method": "POST"}
        replies = [await http.options("/create", headers=asking)]
        replies.append(await http.post("/create", headers=origin))
        http.headers["Authorization"] = "Bearer t"
        replies += [
            await http.post(path, headers=origin) for path in ("/no", "/too_many", "/create")
        ]
        other = await http.get("/it", headers={"Origin": "https://other.example.com"})
    assert [each.status_code for each in replies] == [204, 401, 404, 429, 201]
    assert all(each.headers[allowed] == "true" for each in replies)
    assert "X-Note" in replies[-1].headers["access-control-expose-headers"].split(", ")
    assert (allowed in other.headers, other.headers["vary"]) == (False, "Cookie, Accept, Origin")


async def test_credentials_are_not_allowed_by_default(in_each_shell):
    async with in_each_shell([create], cors=[PAGE]) as http:
        response = await http.post("/create", headers={"Origin": PAGE})
    assert "access-control-allow-credentials" not in response.headers
