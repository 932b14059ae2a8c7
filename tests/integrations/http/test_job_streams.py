"""The output and the progress of jobs over HTTP."""

from __future__ import annotations

import asyncio
import gc
import json
import signal
import socket
import tracemalloc
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import date
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from pydantic import BaseModel, Field

from holon_actors import Engine, as_caller, current_call, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import HttpServer, events
from holon_actors.persistence.connection import periodic_tasks, store_connection
from holon_actors.serving.jobs import Viewer
from holon_actors.storage.store import StoreFailure
from holon_actors.testing import Simulation
from tests.integrations.http.kit import serving
from tests.support.waiting import until

JOB = "0f" * 16  # An open server shows only the jobs whose ids contain a UUID.
EVENTS = {"Accept": "text/event-stream"}


class Event(NamedTuple):
    name: str
    data: Any
    id: str | None = None


def ended(status):
    return Event("end", {"status": status})


def parsed(body):
    """Return the events of a body, as read by a client that knows all line breaks of Unicode."""
    found = []
    for block in body.decode().split("\n\n"):
        lines = [line for line in block.splitlines() if not line.startswith(":")]
        if fields := dict(line.split(": ", 1) for line in lines):
            assert len(fields) == len(lines)
            data = json.loads(fields.pop("data"), parse_constant=pytest.fail)
            found.append(Event(fields.pop("event"), data, **fields))
    return found


def values_in(body):
    return [each.data["value"] for each in parsed(body) if each.name == "output"]


@flow
async def count(to: int) -> int:
    for number in range(to):
        flows.emit(number)
    flows.set_progress({"done": to, "total": to})
    if to == 13:
        raise ValueError("the secret reason")
    if to == 2 and current_call().attempt == 1:
        raise ConnectionError
    return to


@flow(durable=True)
async def counting(to: int) -> int:
    if to == 7:
        await asyncio.to_thread(print)  # pauses the job
    return await flows.retry(count, 2, delay=0, retry_on=ConnectionError)(to)


@flow(durable=True)
async def waiting() -> None:
    flows.emit("before")
    flows.set_progress(await flows.wait_for_event("progress"))
    flows.emit(await flows.wait_for_event("last"))


async def finish(engine, job_id):
    await engine.send_event(job_id, "progress", 1)
    await engine.send_event(job_id, "last", "after")


class Reader:
    """A client of an ASGI application, which gets each part of the body as it is sent."""

    def __init__(self, server, path):
        self.body = b""
        self.status = None
        self._has_left = asyncio.Event()
        self._has_more = asyncio.Event()
        scope = {"type": "http", "method": "GET", "path": path, "headers": []}
        self.task = asyncio.ensure_future(server.asgi(scope, self._receive, self._send))

    async def _receive(self):
        await self._has_left.wait()
        return {"type": "http.disconnect"}

    async def _send(self, message):
        self.status = message.get("status", self.status)
        self.body += message.get("body", b"")
        self._has_more.set()

    async def read_until(self, text):
        while text not in self.body:
            self._has_more.clear()
            await self._has_more.wait()

    async def leave(self):
        self._has_left.set()
        await self.task


@asynccontextmanager
async def asgi_server(engine, **options):
    server = HttpServer(flows=[counting, waiting, len], store=engine, **options)
    try:
        yield server
    finally:
        await server.stop()


@pytest.fixture
async def engine():
    async with DurableEngine(":memory:", [waiting, counting]) as engine:
        yield engine


async def fail(*_):
    raise StoreFailure("the disk is full")


# --- events ---


@pytest.mark.system
async def test_a_stream_has_the_output_the_progress_and_the_end(in_each_shell, store_url):
    async with in_each_shell([counting], store=store_url) as http:
        path = (await http.post("/counting", json=2)).headers["Location"]
        response = await http.get(f"{path}/stream", headers=EVENTS)
        job = (await http.get(path)).json()
    assert response.headers["Content-Type"] == "text/event-stream"
    assert response.headers["Cache-Control"] == "no-store"
    *others, end = parsed(response.content)
    outputs = [each for each in others if each.name == "output"]
    step = outputs[0].data["step"]
    assert [each.data for each in outputs] == [
        {"value": value, "step": step, "attempt": attempt} for attempt in (1, 2) for value in (0, 1)
    ]
    assert [int(each.id) for each in outputs] == sorted({int(each.id) for each in outputs})
    assert Event("progress", {"done": 2, "total": 2}) in others
    assert end == ended("done")
    assert job["progress"] == {"done": 2, "total": 2}


@pytest.mark.parametrize(("to", "status"), [(13, "failed"), (7, "paused")])
async def test_the_end_has_the_status_and_not_the_error(in_each_shell, engine, to, status):
    await engine.submit(counting, to, id=JOB)
    async with in_each_shell([counting], store=engine) as http:
        body = (await http.get(f"/jobs/{JOB}/stream")).content
    assert parsed(body)[-1] == ended(status)
    assert b"secret" not in body


async def test_a_stream_continues_after_the_last_id(in_each_shell, engine):
    await engine.execute(counting, 3, id=f"{JOB}/stream")
    path = f"/jobs/{JOB}%2Fstream/stream"
    async with in_each_shell([counting], store=engine) as http:
        first, second, last = (each.id for each in parsed((await http.get(path)).content)[:3])

        async def after(header, query=""):
            response = await http.get(f"{path}?after={query}", headers={"Last-Event-ID": header})
            assert parsed(response.content)[-2:] == [
                Event("progress", {"done": 3, "total": 3}),
                ended("done"),
            ]
            return values_in(response.content)

        assert await after("") == await after("0") == [0, 1, 2]
        assert await after(first) == await after("", first) == [1, 2]
        assert await after(second, first) == [2]
        assert await after(last) == await after("9" * 18) == []
        assert (await http.get(f"/jobs/{JOB}%2Fstream")).json()["id"] == f"{JOB}/stream"


async def test_an_invalid_last_id_is_a_400(in_each_shell, engine):
    await engine.execute(counting, 1, id=JOB)
    async with in_each_shell([counting], store=engine) as http:
        for text in ("abc", "-1", "+1", "1.5", "1_0", "1, 2", "٣", "9" * 5000):
            headers = {b"Last-Event-ID": text.encode(), b"Accept": b"text/event-stream"}
            response = await http.get(f"/jobs/{JOB}/stream", headers=headers)
            assert response.status_code == 400
            assert response.json()["detail"].startswith("Last-Event-ID must be the id of an output")
        assert "after must be" in (await http.get(f"/jobs/{JOB}/stream?after=x")).json()["detail"]


class Customer(BaseModel):
    name: str = Field(serialization_alias="fullName")
    card: str = Field(exclude=True)


TEXTS = ["a\n\nevent: end\ndata: {}\r\n", "\u2028\u2029\x85\x0b\x1c\x00", "<b>ü</b>", ""]
SENT = [
    *((text, text) for text in TEXTS),
    ([float("nan"), float("inf")], [None, None]),
    (b"\xff\n", "/wo="),
    ({1: {2}, "on": date(2027, 1, 4)}, {"1": [2], "on": "2027-01-04"}),
    (Customer(name="Ada", card="4111"), {"fullName": "Ada"}),
    (Path("\udcff"), "\udcff"),  # a string cannot be stored with half a surrogate pair
    (None, None),
]


@flow(durable=True)
async def reporting(number: int) -> Customer | None:
    flows.emit(SENT[number][0])
    flows.set_progress(SENT[number][0])


@pytest.mark.slow
async def test_any_value_is_one_line_of_json(in_each_shell):
    async with in_each_shell([reporting], store=":memory:") as http:
        posted = [await http.post("/reporting", json=number) for number in range(len(SENT))]
        for response, (_, sent) in zip(posted, SENT, strict=True):
            path = response.headers["Location"]
            output, *rest = parsed((await http.get(f"{path}/stream")).content)
            assert (output.data["value"], output.data["step"]) == (sent, None)
            assert rest == [Event("progress", sent), ended("done")]
            assert (await http.get(path)).json()["progress"] == sent
            packed = await http.get(path, headers={"Accept": "application/msgpack"})
            assert packed.status_code == 200


async def test_only_its_caller_reads_the_stream_of_a_job(in_each_shell, engine):
    await engine.execute(counting, 1, id="of-nobody")
    ann, bob = ({"Authorization": f"Bearer {name}", **EVENTS} for name in ("ann", "bob"))
    options = {"authenticate": lambda credentials: credentials.token, "tokens": ["ann", "bob"]}
    async with in_each_shell([counting], store=engine, **options) as http:
        posted = await http.post("/counting", json=1, headers=ann | {"Accept": "*/*"})
        path = f"{posted.headers['Location']}/stream"
        assert values_in((await http.get(path, headers=ann)).content) == [0]
        assert (await http.get(path, headers=EVENTS)).status_code == 401
        for hidden in (path, "/jobs/of-nobody/stream", "/jobs/missing/stream", "/jobs//stream"):
            assert (await http.get(hidden, headers=bob)).status_code == 404


async def test_a_stream_has_its_methods_cors_and_a_description(in_each_shell, engine):
    await engine.submit(waiting, id=JOB)
    origin = {"Origin": "https://app.example"}
    async with in_each_shell([waiting], store=engine, cors=[*origin.values()]) as http:
        head = await http.head(f"/jobs/{JOB}/stream")
        assert (head.status_code, head.headers["Content-Type"]) == (200, "text/event-stream")
        deleted = await http.delete(f"/jobs/{JOB}/stream")
        assert (deleted.status_code, deleted.headers["Allow"]) == (405, "GET, HEAD, OPTIONS")
        assert (await http.get(f"/jobs/{JOB}")).json()["progress"] is None
        asked = {
            "Access-Control-Request-Method": "GET",
            "Access-Control-Request-Headers": "last-event-id",
        }
        allowed = await http.options(f"/jobs/{JOB}/stream", headers=origin | asked)
        assert allowed.headers["Access-Control-Allow-Headers"] == "last-event-id"
        await finish(engine, JOB)
        streamed = await http.get(f"/jobs/{JOB}/stream", headers=origin)
        assert streamed.headers["Access-Control-Allow-Origin"] == origin["Origin"]
        document = (await http.get("/openapi.json")).json()
    operation = document["paths"]["/jobs/{id}/stream"]["get"]
    assert [each["name"] for each in operation["parameters"]] == ["id", "Last-Event-ID", "after"]
    assert "text/event-stream" in operation["responses"]["200"]["content"]
    assert "progress" in document["components"]["schemas"]["Job"]["properties"]


# --- open streams ---


async def test_a_reader_gets_changes_as_they_happen_and_the_end_of_a_cancelled_job(engine):
    await engine.submit(waiting, id=JOB)
    async with asgi_server(engine) as server:
        reader = Reader(server, f"/jobs/{JOB}/stream")
        await reader.read_until(b"before")
        await engine.send_event(JOB, "progress", 0.5)
        await reader.read_until(b"progress")
        await engine.cancel(JOB)
        await reader.task
    assert parsed(reader.body)[1:] == [Event("progress", 0.5), ended("cancelled")]


def test_an_idle_stream_gets_comments_and_has_no_time_limit():
    async def scenario(sim):
        async with (
            DurableEngine(sim.store(), [waiting]) as engine,
            asgi_server(engine, timeout="1s", max_timeout="1s") as server,
        ):
            await engine.submit(waiting, id=JOB)
            reader = Reader(server, f"/jobs/{JOB}/stream")
            await asyncio.sleep(3600)
            assert reader.body.count(events.COMMENT) >= 3600 / 15
            await finish(engine, JOB)
            await reader.task
        assert values_in(reader.body) == ["before", "after"]

    Simulation(seed=1, time_max=4000).run(scenario)


@pytest.mark.slow
def test_a_thousand_idle_readers_cause_no_more_queries_than_ten(monkeypatch):
    async def scenario(sim):
        store = sim.store()
        async with DurableEngine(store, [waiting]) as engine:
            for number in range(100):
                await engine.submit(waiting, id=f"{JOB}-{number}")
            await asyncio.sleep(1)
        queries = []
        read = store_connection.StoreConnection.read

        def counted(*arguments, **options):
            queries.append(True)
            return read(*arguments, **options)

        monkeypatch.setattr(store_connection.StoreConnection, "read", counted)
        monkeypatch.setattr(
            periodic_tasks, "park", lambda *_: None
        )  # the simulation would skip the polls
        readers, counts = [], []
        async with DurableEngine(store) as client, asgi_server(client) as server:
            for total in (10, 1000):
                added = range(len(readers), total)
                readers += [
                    Reader(server, f"/jobs/{JOB}-{number % 100}/stream") for number in added
                ]
                for reader in readers:
                    await reader.read_until(b"before")
                await asyncio.sleep(1)
                queries.clear()
                await asyncio.sleep(16)  # with a comment for each reader
                counts.append(len(queries))
        assert 0 < counts[1] <= counts[0] + 1  # the polls have another phase

    Simulation(seed=1).run(scenario)


@pytest.mark.system
async def test_idle_streams_take_no_slots_and_a_client_that_leaves_frees_its_stream(engine):
    job = await engine.submit(waiting, id=JOB)
    options = {"store": engine, "engine": Engine(max_concurrency=1), "max_streams": 3}
    async with serving([waiting, len], **options) as send, AsyncExitStack() as responses:
        url = f"{send.server.address}/jobs/{JOB}/stream"
        opened = [await responses.enter_async_context(send.http.get(url)) for _ in range(3)]
        assert (await send("POST /len", json=[1, 2])).body == 2
        rejected = await send(f"GET /jobs/{JOB}/stream")
        assert (rejected.status, "Retry-After" in rejected.headers) == (503, True)
        assert "limit of 3 open streams" in rejected.body["detail"]
        opened[0].close()
        await until(lambda: len(send.server._job_events._open) == 2)
        await finish(engine, JOB)
        await job
        assert values_in((await send(f"GET /jobs/{JOB}/stream")).body) == ["before", "after"]


async def test_an_asgi_client_that_leaves_stops_its_reader_and_not_the_job(engine):
    job = await engine.submit(waiting, id=JOB)
    async with asgi_server(engine, max_streams=1) as server:
        for _ in range(2):
            reader = Reader(server, f"/jobs/{JOB}/stream")
            await reader.read_until(b"before")
            await reader.leave()
        await until(lambda: not engine._jobs.streams._polls._waiters.futures)
        await finish(engine, JOB)
        await job


@flow(durable=True)
async def flooding(megabytes: int) -> None:
    await flows.wait_for_event("start")
    for _ in range(megabytes):
        await flows.step(emit_a_megabyte)


async def emit_a_megabyte() -> None:
    for _ in range(20):
        flows.emit("x" * 50_000)


@asynccontextmanager
async def stalled_reader(server, path):
    """Request a stream, and read nothing of it."""
    loop = asyncio.get_running_loop()
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.setblocking(False)
        await loop.sock_connect(connection, ("127.0.0.1", server.port))
        await loop.sock_sendall(connection, f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        await until(lambda: server._job_events._open)
        yield


@pytest.mark.system
async def test_a_reader_that_stalls_holds_up_no_job_no_memory_and_no_shutdown(tmp_path):
    engine = DurableEngine(tmp_path / "jobs.db")
    async with serving([flooding], store=engine) as send:
        job = await engine.submit(flooding, 40, id=JOB)
        async with stalled_reader(send.server, f"/jobs/{JOB}/stream"):
            tracemalloc.start()
            try:
                await engine.send_event(JOB, "start")
                await job
                async with send.http.get(f"{send.server.address}/jobs/{JOB}/stream") as fast:
                    size = sum([len(part) async for part in fast.content.iter_any()])
                gc.collect()
                held, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert (size > 40e6, held < 4e6) == (True, True), (size, held)
            assert len(send.server._shell.in_flight) == 1
            assert await send.server.drain() == 0
            await until(lambda: not send.server._shell.in_flight)


# --- streams that close without an end ---


@pytest.mark.system
async def test_a_shutdown_closes_a_stream_at_once_and_another_server_continues_it(store_url):
    engine = DurableEngine(store_url)
    async with serving([waiting], store=engine) as send:
        await engine.submit(waiting, id=JOB)
        async with send.http.get(f"{send.server.address}/jobs/{JOB}/stream") as response:
            body = await response.content.readuntil(b"}\n\n")
            assert await send.server.drain("1h") == 0
            (first,) = parsed(body + await response.content.read())
        assert (await send(f"GET /jobs/{JOB}/stream")).status == 503
        of_browser = await send(f"GET /jobs/{JOB}/stream", headers=EVENTS)
        assert of_browser[:2] == (200, b": the server is shutting down\n\n")
    engine = DurableEngine(store_url)
    async with serving([waiting], store=engine) as send:
        await finish(engine, JOB)
        rest = await send(f"GET /jobs/{JOB}/stream", headers={"Last-Event-ID": first.id})
    assert (values_in(rest.body), parsed(rest.body)[-1]) == (["after"], ended("done"))


def test_a_stream_that_opens_during_the_drain_delay_is_served_until_that_ends():
    async def scenario(sim):
        async with (
            DurableEngine(sim.store(), [waiting]) as engine,
            asgi_server(engine, drain_delay="10s") as server,
        ):
            await engine.submit(waiting, id=JOB)
            early = Reader(server, f"/jobs/{JOB}/stream")
            await early.read_until(b"before")
            draining = asyncio.ensure_future(server.drain())
            await asyncio.wait_for(early.task, 1)
            late = Reader(server, f"/jobs/{JOB}/stream")
            await asyncio.gather(draining, late.task)
        assert [each.name for each in parsed(early.body + late.body)] == ["output", "output"]

    Simulation(seed=1).run(scenario)


async def test_the_signal_for_an_asgi_server_closes_streams_and_still_reaches_that_server(engine):
    received = []

    def of_server(number, _frame):
        received.append(number)

    await engine.submit(waiting, id=JOB)
    previous = signal.signal(signal.SIGTERM, of_server)
    try:
        async with asgi_server(engine) as server:
            reader = Reader(server, f"/jobs/{JOB}/stream")
            await reader.read_until(b"before")
            signal.raise_signal(signal.SIGTERM)
            await reader.task
            assert signal.getsignal(signal.SIGTERM) is of_server
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert received == [signal.SIGTERM]
    assert [each.name for each in parsed(reader.body)] == ["output"]


async def test_an_outage_never_ends_a_stream(in_each_shell, engine, monkeypatch):
    monkeypatch.setattr("holon_actors.integrations.http.job_events.ALIVE_S", 0.01)
    await engine.submit(waiting, id=JOB)
    async with in_each_shell([waiting], store=engine) as http:
        reader = Reader(http.server, f"/jobs/{JOB}/stream")
        await reader.read_until(b"before")
        with monkeypatch.context() as patch:
            patch.setattr(store_connection, "UNAVAILABLE_S", 0.05)
            patch.setattr(type(engine._store), "read", fail)
            assert (await http.get(f"/jobs/{JOB}/stream")).status_code == 503
            of_browser = await http.get(f"/jobs/{JOB}/stream", headers=EVENTS)
            assert (of_browser.status_code, parsed(of_browser.content)) == (200, [])
            await until(lambda: not http.server.ready)
            await reader.read_until(reader.body + events.COMMENT)
        await finish(engine, JOB)
        await reader.task
    assert (values_in(reader.body), parsed(reader.body)[-1]) == (["before", "after"], ended("done"))


async def test_a_shutdown_does_not_wait_for_a_request_that_waits_for_the_store(engine, monkeypatch):
    await engine.submit(waiting, id=JOB)
    async with asgi_server(engine) as server:
        await Reader(server, "/healthz").task
        with monkeypatch.context() as patch:
            patch.setattr(store_connection, "UNAVAILABLE_S", 3600)
            patch.setattr(type(engine._store), "read", fail)
            reader = Reader(server, f"/jobs/{JOB}/stream")
            await until(lambda: server._job_events._open)
            await server.drain()
            await reader.task
    assert reader.status == 503


async def test_a_reader_gets_nothing_of_a_later_job_with_the_same_id(engine):
    await engine.execute(counting, 1, id=JOB)
    async with asgi_server(engine) as server:
        await Reader(server, "/healthz").task
        next_update = (await server._jobs.follow(JOB, Viewer(None), 0)).value
        await engine.delete(JOB)
        with as_caller("bob"):
            await engine.execute(counting, 3, id=JOB)
        assert await next_update() is None
