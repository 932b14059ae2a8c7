"""A returned generator keeps the resources of its call open if it holds one."""

import gc
import sqlite3
from contextlib import closing
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest

from holon_actors import Engine, flow, needs, resource

tenant = ContextVar("tenant")


def open_session(events, *, is_async=False):
    def session():
        token = tenant.set("north")
        try:
            yield events
        except Exception:
            events.append("rollback")
            raise
        tenant.reset(token)
        events.append("commit")

    async def session_async():
        for value in session():
            yield value

    return resource(session_async if is_async else session, scope="call")


def write(db):
    yield db.append("write")


def write_through(repository):
    yield repository.db.append("write")


def write_nothing():
    yield None


async def write_async(db):
    yield db.append("write")


STREAMS = {
    "an argument": write,
    "a closure": lambda db: (db.append("write") for _ in range(1)),
    "an attribute": lambda db: write_through(SimpleNamespace(db=db)),
    "an inner generator": lambda db: (item for item in map(str, write(db))),
    "an async generator": write_async,
}


async def read_all(items):
    return [item async for item in items] if hasattr(items, "asend") else list(items)


@pytest.mark.parametrize("caller", ["direct", "engine", "engine that opens it"])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("make", STREAMS.values(), ids=STREAMS)
async def test_resources_close_after_a_generator_that_holds_one(make, is_async, caller):
    events = []
    session = open_session(events)

    def export(_, *, db=needs(session)):
        return make(db)

    async def export_async(_, *, db=needs(session)):
        return make(db)

    exporting = flow(export_async if is_async else export)
    async with Engine(resources=[session] if caller == "engine that opens it" else []) as engine:
        if caller == "direct":
            items = await exporting(1) if is_async else exporting(1)
        else:
            items = await engine.execute(exporting, 1)
        await read_all(items)
    assert events == ["write", "commit"]


async def test_an_async_resource_closes_after_an_async_generator():
    events = []

    session = open_session(events, is_async=True)

    @flow
    async def export(_, *, db=needs(session)):
        return write_async(db)

    async with Engine() as engine:
        await read_all(await engine.execute(export, 1))
    assert events == ["write", "commit"]


def exporter(make, events):
    session = open_session(events)

    def export(*, db=needs(session)):
        return make(db)

    return flow(export)


def test_resources_close_before_a_generator_that_holds_none():
    events = []
    items = exporter(lambda _: write_nothing(), events)()
    assert events == ["commit"]
    assert list(items) == [None]


def test_an_error_of_the_generator_reaches_the_resources():
    events = []
    with pytest.raises(IndexError):
        list(exporter(lambda db: (db[9] for _ in range(1)), events)())
    assert events == ["rollback"]


def test_a_reader_that_leaves_or_never_reads_rolls_nothing_back():
    events = []
    items = exporter(write, events)()
    next(items)
    items.close()
    exporter(write, events)()
    gc.collect()
    assert events == ["write", "commit", "commit"]


async def test_a_generator_that_holds_only_a_plain_value_keeps_no_connection_open():
    @resource(scope="call")
    def database():
        with closing(sqlite3.connect(":memory:")) as connection:
            yield connection

    @resource(scope="call")
    def current_user(db=needs(database)):
        return SimpleNamespace(name="ada")

    @flow
    def export(_, *, db=needs(database), user=needs(current_user)):
        return (f"{user.name} {number}" for (number,) in db.execute("SELECT 1").fetchall())

    async with Engine() as engine:
        assert list(await engine.execute(export, 1)) == ["ada 1"]


def test_a_generator_holds_a_resource_through_plain_resources():
    events = []
    session = open_session(events)

    @resource(scope="call")
    def repository(db=needs(session)):
        return SimpleNamespace(db=db)

    @resource(scope="call")
    def service(orders=needs(repository)):
        return SimpleNamespace(orders=orders)

    @flow
    def export(*, shop=needs(service)):
        return (shop.orders.db.append("write") for _ in range(1))

    list(export())
    assert events == ["write", "commit"]


@dataclass
class Workspace:
    directory: str


@dataclass(slots=True)
class SlottedWorkspace:
    directory: str


def read_files(directory):
    for file in Path(directory).glob("*.txt"):
        yield file.read_text()


@pytest.mark.parametrize("make_path", [Path, str])
@pytest.mark.parametrize("wrap", [Path, str, Workspace, SlottedWorkspace])
def test_a_generator_holds_a_temporary_directory_through_a_path_within_it(wrap, make_path):
    @resource(scope="call")
    def workspace():
        with TemporaryDirectory() as directory:
            yield wrap(directory)

    @resource(scope="call")
    def output(space=needs(workspace)):
        return Path(getattr(space, "directory", space), "output")

    @flow
    def export(*, directory=needs(output)):
        directory.mkdir()
        (directory / "a.txt").write_text("tea")
        return read_files(make_path(directory))

    assert list(export()) == ["tea"]


OTHER_RESOURCES = {
    "a connection beside the directory": lambda path: SimpleNamespace(directory=path, db=object()),
    "a directory whose name starts alike": lambda path: path.with_name(path.name[:-1]),
}


@pytest.mark.parametrize("make", OTHER_RESOURCES.values(), ids=OTHER_RESOURCES)
def test_a_path_keeps_no_other_resource_open(tmp_path, make):
    events = []

    @resource(scope="call")
    def library():
        yield make(tmp_path)
        events.append("closed")

    @flow
    def export(*, _library=needs(library)):
        return read_files(tmp_path / "books")

    items = export()
    assert events == ["closed"]
    assert list(items) == []
