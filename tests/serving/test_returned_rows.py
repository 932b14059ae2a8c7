"""A flow returns rows of an ORM, whose session closes with the call."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from pydantic import BaseModel

pytest.importorskip("sqlmodel")

from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlmodel import Session, create_engine, select

from holon_actors import DurableEngine, Engine, flow, flows, needs, resource
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import Response
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from tests.integrations.http.kit import in_process
from tests.serving.library import Author, Book, Shelf, Title, book, database_path, transaction

pytestmark = pytest.mark.slow

EMMA = {"id": 1, "title": "Emma", "author_id": 1}


@pytest.fixture(autouse=True)
def database(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/books.db")
    Book.metadata.create_all(engine)
    with Session(engine) as db, db.begin():
        db.add(Author(books=[Book(title="Emma")]))
    with database_path.override(f"{tmp_path}/books.db"):
        yield engine
    engine.dispose()


def stored_titles(database):
    with Session(database) as db:
        return db.exec(select(Book.title)).all()


async def post(served, value=1, headers=None, **options):
    async with in_process({"/it": served}, **options) as http:
        return await http.post("/it", json=value, headers=headers)


class Page(BaseModel):
    books: list[Book]


def shelf(number: int, *, db=needs(transaction)) -> Shelf:
    return db.get(Author, number)


def page(number: int, *, db=needs(transaction)) -> Page:
    return Page(books=[db.get(Book, number)])


def untyped(number: int, *, db=needs(transaction)):
    return {"book": db.get(Book, number)}


def query(number: int, *, db=needs(transaction)) -> list[Title]:
    return db.exec(select(Book))


def committed(number: int, *, db=needs(transaction)) -> Book:
    row = db.get(Book, number)
    db.commit()
    return row


def added(number: int, *, db=needs(transaction)) -> Response[Book]:
    row = Book(title="Sanditon", author_id=number)
    db.add(row)
    return Response(row, status=201)


@pytest.mark.parametrize("way", ["alone", "with a key", "last in a pipe", "memoized"])
@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (book, EMMA),
        (shelf, {"books": [{"title": "Emma"}]}),
        (page, {"books": [EMMA]}),
        (untyped, {"book": EMMA}),
        (query, [{"title": "Emma"}]),
        (committed, EMMA),
        (added, {"id": 2, "title": "Sanditon", "author_id": 1}),
    ],
)
async def test_the_fields_of_rows_are_sent(function, expected, way):
    composed = {
        "last in a pipe": flow(abs) | flow(function, retries=1),
        "memoized": flows.memoize(function),
    }
    headers = {"Idempotency-Key": "k"} if way == "with a key" else None

    response = await post(composed.get(way, function), headers=headers)

    assert response.json() == expected


async def test_the_rows_of_branches_and_items_are_sent():
    response = await post(flows.map(flows.parallel([book, query])), [1])

    assert response.json() == [[EMMA, [{"title": "Emma"}]]]


async def test_an_expired_row_of_an_earlier_stage_is_an_error_and_not_an_empty_object():
    response = await post(book | flows.tap(id))

    assert response.status_code == 500


async def test_a_new_row_of_an_async_session_has_its_id():
    @resource(scope="call")
    async def session(path=needs(database_path)):
        engine = create_async_engine(f"sqlite+aiosqlite:///{path}")
        async with AsyncSession(engine) as db, db.begin():
            yield db
        await engine.dispose()

    async def add(title: str, *, db=needs(session)) -> Book:
        row = Book(title=title, author_id=1)
        db.add(row)
        return row

    assert (await post(add, "Emma")).json() == EMMA | {"id": 2}


@pytest.mark.parametrize("for_all_flows", [(), (transaction,)])
async def test_an_unsendable_result_is_rolled_back_and_not_retried(database, for_all_flows):
    runs = []

    @flow(retries=2)
    def add(title: str, *, db=needs(transaction)):
        runs.append(title)
        db.add(Book(title=title))
        return object()

    async with Engine(resources=for_all_flows) as engine:
        response = await post(add, "Sanditon", engine=engine)

    assert response.status_code == 500
    assert runs == ["Sanditon"]
    assert stored_titles(database) == ["Emma"]


async def test_a_failed_commit_fails_a_call_whose_result_was_read():
    def duplicate(number: int, *, db=needs(transaction)) -> str:
        db.add(Book(id=number, title="Emma"))
        return "added"

    assert (await post(duplicate)).status_code == 500


async def test_the_items_of_a_stream_may_be_rows():
    def shelves(number: int, *, db=needs(transaction)) -> Iterator[Shelf]:
        yield db.get(Author, number)

    assert (await post(shelves)).json() == {"books": [{"title": "Emma"}]}


async def test_a_step_stores_the_fields_of_its_row():
    async with DurableEngine(":memory:", [book]) as engine:
        assert (await engine.execute(book, 1)).model_dump() == EMMA


@pytest.mark.system
async def test_a_row_leaves_a_worker_process_with_its_fields():
    assert (await post(book.with_meta(isolation="process"))).json() == EMMA


@pytest.mark.system
@pytest.mark.parametrize("key", [None, "k"])
async def test_grpc_sends_the_fields_of_a_row(key):
    async with GrpcServer(flows=[book]) as server, GrpcClient(server.address) as client:
        assert await client.call("book", 1, idempotency_key=key) == EMMA


@pytest.mark.system
async def test_the_mesh_sends_the_fields_of_a_row():
    async with (
        MeshNode("library", flows=[book], port=0) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as reader,
    ):
        assert (await reader.call("book", 1)).model_dump() == EMMA


@pytest.mark.system
def test_the_rows_and_queries_of_django_are_sent(tmp_path):
    command = [sys.executable, "-m", "tests.serving.django_rows", tmp_path / "django.db"]

    ran = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True)

    assert ran.returncode == 0, ran.stderr
