"""Which jobs a caller sees, and how callers share the streams of a server."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

from holon_actors import Engine, as_caller, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import FileResponse, HttpCallError, HttpClient
from holon_actors.persistence.rows import JobRows, keys
from holon_actors.serving import Code
from holon_actors.serving.jobs import job_id_of
from tests.integrations.http.kit import serving
from tests.support.waiting import until
from tests.viz.dashboard.browser import missing, opened

EVENTS = {"Accept": "text/event-stream"}
ANN, BOB = ({"Authorization": f"Bearer {name}"} for name in ("ann", "bob"))


def by_token(credentials):
    return credentials.token


@flow(durable=True)
async def report() -> None:
    flows.emit("first")
    await flows.wait_for_event("more")
    flows.emit("second")


@flow(durable=True)
async def audit() -> None:
    await flows.wait_for_event("more")


@flow(http="GET /ticks")
async def ticks() -> AsyncIterator[str]:
    yield "first"
    await asyncio.Event().wait()


@flow(http="GET /")
def home() -> FileResponse:
    return FileResponse(b"<!doctype html><link rel=icon href=data:,>", "text/html")


@pytest.fixture
async def engine():
    async with DurableEngine(":memory:", [audit]) as engine:
        yield engine


async def submit(engine, caller, target, job_id):
    with as_caller(caller):
        return await engine.submit(target, id=job_id)


async def stream_of(send, stack, path, headers):
    """Return a response whose first value has been read."""
    url = send.server.address + path
    response = await stack.enter_async_context(send.http.get(url, headers=headers | EVENTS))
    assert b"first" in await response.content.readuntil(b"first")
    return response


async def test_a_job_of_a_flow_that_only_the_engine_has_is_not_found(engine):
    async with serving([report], store=engine, authenticate=by_token) as send:
        await submit(engine, "ann", audit, "a")
        for line in ("GET /jobs/a", "GET /jobs/a/stream", "DELETE /jobs/a"):
            assert (await send(line, headers=ANN)).status == 404


async def test_a_job_is_found_under_each_name_of_a_served_flow(engine):
    async with serving({"monthly": report}, store=engine) as send:
        job = await engine.submit("report")
        assert (await send(f"GET /jobs/{job.id}")).status == 200


@pytest.mark.parametrize(
    ("job_id", "is_visible"),
    [
        ("payslip-ada", False),
        ("17", False),
        ("3f2b8c1e9d4a", False),
        ("3f2b8c1e-9d4a-4e57-8b6f-0a1c2d3e4f5a", True),
        ("3F2B8C1E-9D4A-4E57-8B6F-0A1C2D3E4F5A", True),
        ("bill-3f2b8c1e9d4a4e578b6f0a1c2d3e4f5a", True),
    ],
)
async def test_an_open_server_shows_only_jobs_with_a_uuid(engine, job_id, is_visible, caplog):
    await engine.submit(audit, id=job_id)
    async with serving([audit], store=engine, tokens=["ann"]) as send:
        assert (await send(f"GET /jobs/{job_id}", headers=ANN)).status == 200
    async with serving([audit], store=engine) as send:
        lines = f"GET /jobs/{job_id}", f"HEAD /jobs/{job_id}/stream", f"DELETE /jobs/{job_id}"
        statuses = [(await send(line, headers=ANN)).status for line in lines]
    assert statuses == ([200, 200, 202] if is_visible else [404, 404, 404])
    assert caplog.text.count("anyone could guess its id") == (not is_visible)


async def test_a_caller_finds_its_job_whose_id_has_a_time(engine):
    async with serving([report], store=engine, authenticate=by_token) as send:
        await submit(engine, "ann", report, "desk@2030-01-02T03:04:05Z")
        assert (await send("GET /jobs/desk@2030-01-02T03:04:05Z", headers=ANN)).status == 200
        assert (await send("GET /jobs/desk@2030-01-02T03:04:05Z", headers=BOB)).status == 404
    async with serving([report], store=engine, tokens=["ann"]) as send:
        await engine.submit(report, id="desk@2030-01-02T03:04Z")  # no schedule omits the seconds
        assert (await send("GET /jobs/desk@2030-01-02T03:04Z", headers=ANN)).status == 200
        await engine.submit(report, id="desk@2030-01-02T03:04:06Z")
        assert (await send("GET /jobs/desk@2030-01-02T03:04:06Z", headers=ANN)).status == 404


async def test_an_idempotency_key_never_attaches_to_the_job_of_another_caller(engine):
    async with serving([report], store=engine, authenticate=by_token) as send:
        await submit(engine, "bob", report, job_id_of("ann", "k"))
        assert (await send("POST /report", headers=ANN | {"Idempotency-Key": "k"})).status == 422


async def test_an_open_stream_closes_when_an_older_version_changes_the_caller_of_its_job():
    client = DurableEngine(":memory:")
    connection = client._jobs.connection
    await submit(client, "ann", report, "a")
    async with (
        client,
        serving([report], store=client, authenticate=by_token) as send,
        send.http.get(f"{send.server.address}/jobs/a/stream", headers=ANN) as response,
    ):
        assert response.status == 200
        (row,) = await connection.get([keys.head("a")])
        job = JobRows.of(row)
        job.head.caller = "bob"
        assert await connection.write(job.write(connection.new_row_version()))
        async with DurableEngine(client._store, [report]):
            assert b"first" not in await response.read()


@pytest.mark.parametrize(("given", "steps"), [(None, 100), (50, 50), (200, 200)])
async def test_steps_get_half_of_the_slots_of_a_server_unless_their_number_is_set(given, steps):
    durable = DurableEngine(":memory:", max_concurrency=given)
    async with serving([report, home], store=durable):
        assert durable.max_concurrency == steps


@pytest.mark.parametrize("path", ["/ticks", "/jobs/{}/stream"])
async def test_a_caller_with_all_streams_loses_its_newest_until_the_shares_are_even(engine, path):
    options = {"store": engine, "authenticate": by_token, "max_streams": 3}
    async with serving([report, ticks], **options) as send, AsyncExitStack() as stack:
        for name in ("ann", "bob"):
            await submit(engine, name, report, name)
        of_ann = [await stream_of(send, stack, path.format("ann"), ANN) for _ in range(3)]
        assert (await send("GET /jobs/ann/stream", headers=BOB)).status == 404  # closes none
        await stream_of(send, stack, path.format("bob"), BOB)
        rest = await of_ann[2].content.read()
        assert b"event: end" not in rest
        assert (b"for another caller" in rest) == (path == "/ticks")
        for name, headers in (("ann", ANN), ("bob", BOB)):
            assert (await send(f"GET {path.format(name)}", headers=headers)).status == 503
        assert not any(each.content.at_eof() for each in of_ann[:2])


async def test_a_full_server_sends_an_empty_stream_to_a_browser_and_an_error_to_a_client():
    async with (
        serving([ticks], max_streams=1) as send,
        HttpClient(send.server.address) as client,
        AsyncExitStack() as stack,
    ):
        await stream_of(send, stack, "/ticks", {})
        empty = await send("GET /ticks", headers=EVENTS)
        assert empty[:2] == (200, b": the server is overloaded\n\n")
        with pytest.raises(HttpCallError) as caught:
            await anext(client.stream("GET /ticks", again=False))
        assert caught.value.code is Code.OVERLOADED


async def test_a_browser_gets_an_empty_stream_while_authenticate_finds_no_slot():
    async with (
        Engine(max_concurrency=1, queue_size=1) as busy,
        serving([ticks], engine=busy, authenticate=by_token) as send,
    ):
        done = asyncio.Event()

        async def block() -> None:
            await done.wait()

        calls = [asyncio.ensure_future(busy.execute(flow(block))) for _ in range(2)]
        await until(lambda: busy.stats().running and busy.stats().queued)
        assert (await send("GET /ticks", headers=ANN)).status == 503
        assert (await send("GET /ticks", headers=ANN | EVENTS)).status == 200
        done.set()
        await asyncio.gather(*calls)


LISTEN = """paths => {
  window.seen = paths.map(path => {
    const seen = { source: new EventSource(path), errors: 0, data: "" };
    seen.source.onerror = () => seen.errors++;
    seen.source.onmessage = event => { seen.data = event.data; };
    seen.source.addEventListener("output", seen.source.onmessage);
    return seen;
  });
}"""


@pytest.mark.services("browser")
@pytest.mark.timeout(180)
@pytest.mark.skipif(
    missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
    reason=missing() or "",
)
async def test_an_event_source_that_meets_a_full_server_reconnects_by_itself(engine):
    job_id = str(uuid4())
    paths = ["/ticks", f"/jobs/{job_id}/stream"]
    async with (
        serving([report, ticks, home], store=engine, max_streams=1) as send,
        opened() as page,
    ):
        await engine.submit(report, id=job_id)
        await page.goto(send.server.address)
        async with AsyncExitStack() as stack:
            for path in paths:
                await stream_of(send, stack, path, {})
            await page.evaluate(LISTEN, paths)
            await page.wait_for_function("seen.every(each => each.errors && !each.data)")
            assert await page.evaluate("seen.every(each => each.source.readyState !== 2)")
        await page.wait_for_function("seen.every(each => each.data.includes('first'))")
