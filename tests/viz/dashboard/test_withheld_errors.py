"""A visitor reads the application's errors, and of Holon's only those that are free of values."""

import asyncio
import json
import logging
import traceback
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime

import httpx
import pytest

from holon_actors import (
    Actor,
    ConfigError,
    Engine,
    Rejected,
    StoredActor,
    StoredDict,
    flow,
    flows,
    handler,
)
from holon_actors.distributed import Coordinator, Worker
from holon_actors.durable import DurableEngine
from holon_actors.flows.combinators.keep_going import keep_going
from holon_actors.runtime.errors import ExecutionTimeout
from holon_actors.stored.core import work_failures
from holon_actors.util.withheld_errors import FREE_OF_VALUES, WITHHELD_CLASSES
from holon_actors.viz import Dashboard
from holon_actors.viz.dashboard.visitors import HIDDEN, hide_values
from tests.support.error_classes import find_error_classes

pytestmark = pytest.mark.system

TOKEN = "a token for the test"
PRIVATE = "my surgery"
OWN = "the shelf is empty"


@dataclass
class Request:
    how: str
    way: str = ""
    note: str = field(default=PRIVATE, repr=False)


def look_up(request: Request) -> None:
    """Raise a `KeyError`, in Holon's code or in the application's."""
    if request.how == "own":
        raise KeyError(OWN)
    StoredDict()[request.note]


@dataclass
class Shelf:
    books: StoredDict[str, int] = field(default_factory=StoredDict)


class Library(StoredActor[Shelf]):
    @handler
    def open(self) -> None:
        self.state.books["Emma"] = 1

    @handler
    def order(self, request: Request) -> None:
        self.send(Library.ref(request.how), Library.serve(request))

    @handler
    def serve(self, request: Request) -> None:
        if request.how == "after":
            self.remind("later", Library.serve(request), after=request.note)
        if request.how == "at":
            self.remind("later", Library.serve(request), at=datetime(1987, 6, 5))
        if request.how == "send":
            self.send(request.note, Library.serve(request))
        look_up(request)


class Clerk(Actor):
    @handler
    def serve(self, request: Request) -> None:
        look_up(request)


@flow
def search(request: Request) -> None:
    look_up(request)


@flow(durable=True)
async def lend(request: Request) -> None:
    way = request.way
    if way == "sleep":
        await flows.sleep(request.note)
    if way == "step":
        await flows.step(search, request)
    if way == "retry":
        await flows.step(flows.retry(search, 5, delay="1h"), request)
    if way == "group":
        async with asyncio.TaskGroup() as group:
            group.create_task(flows.step(search, request))
    look_up(request)


class Reader:
    """Reads the routes of a dashboard, as a visitor unless it is told otherwise."""

    def __init__(self, client):
        self._client = client

    async def read(self, path, *, may_control=False):
        headers = {"Authorization": f"Bearer {TOKEN}"} if may_control else {}
        return (await self._client.get(path, headers=headers)).raise_for_status().text

    async def wait_for(self, path, text):
        """Return what a visitor reads, once that has a text."""
        async with asyncio.timeout(60):
            while text not in (response := await self.read(path)):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return response

    async def read_stream(self):
        """Return the first news of the stream, up to those with the parts of the system."""
        lines = []
        async with self._client.stream("GET", "/news") as response:
            async for line in response.aiter_lines():
                lines.append(line)
                if '"links"' in line:
                    return "".join(lines)
        raise AssertionError(lines)


@asynccontextmanager
async def reading(system, store=None):
    async with (
        Dashboard(system, store=store, tokens=[TOKEN]) as dashboard,
        httpx.AsyncClient(base_url=dashboard.address, timeout=60, trust_env=False) as client,
    ):
        reader = Reader(client)
        await reader.read("/api/news")  # From now on, the system keeps its log.
        yield reader


def check(text, how):
    assert PRIVATE not in text
    assert "1987, 6" not in text.replace("datetime(1987, 6, 5)", "")
    assert "1987-06" not in text
    assert (OWN if how == "own" else HIDDEN) in text


@pytest.mark.parametrize("how", ["own", "entry", "after", "at", "send"])
@pytest.mark.parametrize("delays_s", [(), (3_600.0,)], ids=["dead letter", "retry"])
async def test_a_visitor_reads_only_the_own_errors_of_a_stored_actor(
    shop, tmp_path, monkeypatch, how, delays_s
):
    monkeypatch.setattr(work_failures, "RETRY_DELAYS_S", delays_s)
    store = tmp_path / "books.db"
    shop.cluster.host(Library, store=store)
    await shop.cluster.ref(Library, "desk").ask(Library.open(), 60)
    paths = ["/api/store/letters"]
    if delays_s:
        paths = [
            "/api/facts",
            "/api/store/entities?type=Library",
            f"/api/store/entity?type=Library&key={how}",
            "/api/keyed/name?name=Library",
            f"/api/keyed/key?name=Library&key={how}",
        ]
    async with reading(shop, store) as reader:
        await shop.cluster.ref(Library, "desk").ask(Library.order(Request(how)), 60)
        for path in (*paths, "/api/news"):
            check(await reader.wait_for(path, OWN if how == "own" else HIDDEN), how)
        check(await reader.read_stream(), how)
        if how == "entry":
            assert PRIVATE in await reader.read(paths[0], may_control=True)


@pytest.mark.parametrize("how", ["own", "entry"])
async def test_a_visitor_reads_only_the_own_errors_of_an_actor(shop, how):
    async with reading(shop) as reader:
        clerk = shop.spawn(Clerk, name="clerk")
        with pytest.raises(KeyError) as raised:
            await clerk.ask(Clerk.serve(Request(how)), 60)
        logging.getLogger("application").warning("it has failed: %s", raised.value)
        for path in ("/api/news", "/actor?path=/user/clerk"):
            check(await reader.wait_for(path, "KeyError"), how)


@pytest.mark.parametrize("way", ["body", "step", "retry", "group", "sleep"])
@pytest.mark.parametrize("how", ["own", "entry"])
async def test_a_visitor_reads_and_finds_only_the_own_errors_of_a_job(shop, tmp_path, how, way):
    store = tmp_path / "jobs.db"
    shown = "entry" if way == "sleep" else how
    async with (
        DurableEngine(store, [lend], system=shop) as engine,
        reading(shop, store) as reader,
    ):
        await engine.submit(lend, Request(how, way), id="job")
        await reader.wait_for("/api/store/errors", '"example"')
        paths = ["/api/store/errors", "/api/store/job?id=job"]
        if way != "group":
            paths += ["/api/store/jobs"]
        if way != "retry":
            paths += ["/api/facts", "/api/news"]
        if way in ("step", "retry", "group"):
            timeline = json.loads(await reader.read("/api/store/job?id=job"))["timeline"]
            check(json.dumps(timeline), how)
            paths += [f"/api/store/step?id=job&seq={timeline['entries'][0]['seq']}"]
        for path in paths:
            check(await reader.wait_for(path, OWN if shown == "own" else HIDDEN), shown)
        if way != "group":
            path = f"/api/store/jobs?error={OWN if shown == 'own' else PRIVATE}"
            assert json.loads(await reader.read(path, may_control=True))["jobs"]
            assert bool(json.loads(await reader.read(path))["jobs"]) == (shown == "own")


@pytest.mark.parametrize("isolation", ["thread", "process"])
@pytest.mark.parametrize("how", ["own", "entry"])
async def test_a_visitor_reads_only_the_own_errors_of_a_flow(shop, how, isolation):
    async with Engine(system=shop) as engine, reading(shop) as reader:
        with suppress(KeyError):
            await engine.execute(search, Request(how), isolation=isolation, trace=True)
        check(await reader.wait_for("/api/facts", "KeyError"), how)
        page = await reader.wait_for("/api/flow?name=search", '"engine"')
        check(page, how)
        call = json.loads(page)["causes"][0]["calls"][0]
        path = f"/api/call?engine={call['engine']}&flow=search&n={call['number']}"
        check(await reader.read(path), how)
        assert HIDDEN not in await reader.read(path, may_control=True)


@flow
def search_for(how: str) -> None:
    look_up(Request(how))


@pytest.mark.parametrize("how", ["own", "entry"])
async def test_a_visitor_reads_only_the_own_errors_of_a_cluster(tmp_path, how):
    address = f"ipc://{tmp_path}/c.sock"
    async with (
        Coordinator(bind=address) as coordinator,
        Worker(join=[address], flows=[search_for]),
        reading(coordinator.system) as reader,
    ):
        with suppress(KeyError):
            await (await coordinator.submit(search_for, how, id="one"))
        await (await coordinator.submit(keep_going(search_for), how, id="going"))
        for route in ("facts", "cluster/jobs", "cluster/job?id=one", "cluster/job?id=going"):
            check(await reader.wait_for(f"/api/{route}", "KeyError"), how)
        assert PRIVATE not in await reader.read_stream()


def test_each_error_class_that_a_dashboard_can_meet_is_listed():
    of_tools = ("cli", "testing", "durable.testing", "viz.debugger")
    prefixes = tuple(f"holon_actors.{package}." for package in of_tools)
    names = {name for module, name in find_error_classes() if not module.startswith(prefixes)}
    public_names = {name for name in names if not name.startswith("_")}
    rejections = {"Rejected", "Unauthenticated", "PermissionDenied", "NotFound", "Conflict"}
    raised_by_users = {*rejections, "RetryAfter"}
    assert public_names - FREE_OF_VALUES - WITHHELD_CLASSES == raised_by_users
    assert not FREE_OF_VALUES & WITHHELD_CLASSES


def raise_from_holon():
    try:
        look_up(Request("entry"))
    except KeyError as error:
        raise RuntimeError(f"the search has failed: {error}") from error


def raise_in_group():
    errors = []
    for how in ("entry", "own"):
        try:
            look_up(Request(how))
        except KeyError as error:
            errors.append(error)
    raise ExceptionGroup("two", [ExceptionGroup("inner", errors[:1]), errors[1]])


@pytest.mark.parametrize("fail", [raise_from_holon, raise_in_group])
def test_a_traceback_with_one_withheld_error_keeps_only_its_frames(fail):
    with pytest.raises((RuntimeError, ExceptionGroup)) as raised:
        fail()
    shown = hide_values("".join(traceback.format_exception(raised.value)))
    assert PRIVATE not in shown
    assert "StoredDict()[request.note]" in shown
    assert shown.endswith(f"KeyError: {HIDDEN}")


@pytest.mark.parametrize(
    ("error", "is_shown"),
    [
        (ExecutionTimeout("slow", 1.0, "running"), True),
        (Rejected("too late"), True),
        (ValueError("odd"), True),
        (ConfigError("after='soon'"), False),
    ],
)
def test_the_class_of_an_error_decides_within_any_text(error, is_shown):
    for text in (f"it has failed: {type(error).__name__}: {error}", f"it has raised {error!r}"):
        assert (hide_values(text) == text) == is_shown
