"""A returned stream that holds a resource keeps the thread that has opened that resource."""

import asyncio
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing

import pytest

from holon_actors import Engine, flow, needs, resource
from holon_actors.integrations.http import StreamingResponse
from tests.integrations.http.kit import serving
from tests.support.waiting import until


class Shop:
    """A database, and what its resource has seen."""

    def __init__(self, path):
        self.threads = []
        self.endings = []
        with closing(sqlite3.connect(path)) as connection:
            connection.execute("CREATE TABLE exports (id INTEGER PRIMARY KEY)")

        @resource(scope="call")
        def database() -> Iterator[sqlite3.Connection]:
            self.threads.append(threading.current_thread())
            with closing(sqlite3.connect(path, timeout=60)) as connection:
                try:
                    yield connection
                except ValueError:
                    connection.rollback()
                    self.endings.append("rolled back")
                    raise
                connection.commit()
                self.endings.append("committed")

        self.database = database

    def make_export(self, read, **options):
        def export(connection: sqlite3.Connection = needs(self.database)) -> StreamingResponse:
            connection.execute("INSERT INTO exports DEFAULT VALUES")
            return StreamingResponse(read(connection))

        return flow(export, **options)


@pytest.fixture
def shop(tmp_path):
    return Shop(tmp_path / "shop.db")


def query(connection):
    for (number,) in connection.execute("SELECT max(id) FROM exports"):
        yield str(number)


async def only_hold(connection):
    yield "1"


async def pass_on(result):
    return result


WAYS = {
    "sync": lambda shop: shop.make_export(query),
    "async generator": lambda shop: shop.make_export(only_hold),
    "stage": lambda shop: flow(
        shop.make_export(query, isolation="thread", name="stage") | pass_on, name="export"
    ),
}


@pytest.mark.parametrize("way", WAYS)
async def test_concurrent_streams_read_and_commit_with_sqlite3(shop, way):
    async with serving([WAYS[way](shop)]) as send:
        replies = await asyncio.gather(*(send("POST /export") for _ in range(8)))
    assert [reply.status for reply in replies] == [200] * 8
    assert shop.endings == ["committed"] * 8
    await until(lambda: not any(thread.is_alive() for thread in shop.threads))


def make_rows(shop):
    def read(connection):
        yield from query(connection)
        raise ValueError("no more rows")

    @flow(isolation="thread")
    def rows(connection: sqlite3.Connection = needs(shop.database)):
        return read(connection)

    return rows


@pytest.mark.parametrize("read_count", [0, 1])
async def test_a_stream_that_is_dropped_commits_and_frees_its_thread(shop, read_count):
    async with Engine() as engine:
        items = await engine.execute(make_rows(shop))
    assert [next(items) for _ in range(read_count)] == ["None"] * read_count
    items.close()
    assert shop.endings == ["committed"]
    await until(lambda: not shop.threads[0].is_alive())


async def test_an_error_of_the_stream_reaches_its_resource_and_its_reader(shop):
    async with Engine() as engine:
        with pytest.raises(ValueError, match="no more rows"):
            list(await engine.execute(make_rows(shop)))
    assert shop.endings == ["rolled back"]
