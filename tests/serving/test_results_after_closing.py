"""A caller gets what resources do to a result as they close, and only the application writes."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import pytest
from pydantic import BaseModel, computed_field, field_serializer
from sqlalchemy import ForeignKey, create_engine, event, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship

from holon_actors import DurableEngine, Engine, Rejected, flow, flows, needs, resource
from tests.serving.test_returned_rows import post

pytestmark = pytest.mark.slow


class Base(DeclarativeBase):
    pass


class Team(Base):
    __tablename__ = "team"
    id: Mapped[int] = mapped_column(primary_key=True)
    token: Mapped[str]
    edits: Mapped[int] = mapped_column(default=0, onupdate=text("edits + 1"))
    players: Mapped[list["Player"]] = relationship(back_populates="team")


class Player(Base):
    __tablename__ = "player"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(unique=True)
    team_id: Mapped[int] = mapped_column(ForeignKey("team.id"))
    team: Mapped[Team] = relationship(back_populates="players")


class Named(BaseModel):
    id: int
    name: str


class Roster(BaseModel):
    token: str
    edits: int
    players: list[Named]


class Signing(Named):
    team: Roster


class Badge(Named):
    @computed_field
    def label(self) -> str:
        return f"{self.id:03d}"


ADA = {"id": 1, "name": "ada"}
BOB = {"id": 2, "name": "bob"}


@pytest.fixture
def database(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/teams.db")
    Base.metadata.create_all(engine)
    with Session(engine) as db, db.begin():
        db.add(Team(token="secret", players=[Player(name="ada")]))
    yield engine
    engine.dispose()


@pytest.fixture
def session(database):
    @resource(scope="call")
    def committing():
        with Session(database, expire_on_commit=False) as db:
            yield db
            try:
                db.commit()
            except IntegrityError:
                raise Rejected("the name is taken") from None

    return committing


@pytest.fixture(params=["alone", "with a key", "in a map", "as a job"])
def result_of(request):
    async def call(function, value):
        if request.param == "as a job":
            async with DurableEngine(":memory:", [function]) as engine:
                return (await engine.execute(function, value)).model_dump()
        if request.param == "in a map":
            return (await post(flows.map(function), [value])).json()[0]
        headers = {"Idempotency-Key": "k"} if request.param == "with a key" else None
        return (await post(function, value, headers)).json()

    return call


@pytest.mark.parametrize("ending", ["close", "rollback"])
@pytest.mark.parametrize("expires", [True, False])
async def test_a_masked_field_is_sent_and_never_written(database, result_of, expires, ending):
    flushes = []

    @resource(scope="call")
    def reading():
        with Session(database, expire_on_commit=expires) as db:
            event.listen(db, "before_flush", lambda *_: flushes.append(db))
            yield db
            getattr(db, ending)()

    def show(number: int, *, db=needs(reading)) -> Roster:
        team = db.get(Team, number)
        team.token = "***"
        return team

    assert await result_of(show, 1) == {"token": "***", "edits": 0, "players": [ADA]}
    assert not flushes


async def test_a_new_row_has_its_id_and_its_relationships(session, result_of):
    def sign(name: str, *, db=needs(session)) -> Signing:
        db.add(player := Player(name=name, team_id=1))
        return player

    team = {"token": "secret", "edits": 0, "players": [ADA, BOB]}
    assert await result_of(sign, "bob") == BOB | {"team": team}


async def test_a_stored_row_has_what_the_commit_has_written(session, result_of):
    def sign(name: str, *, db=needs(session)) -> Roster:
        team = db.get(Team, 1)
        team.token = "new"
        db.add(Player(name=name, team_id=1))
        return team

    assert await result_of(sign, "bob") == {"token": "new", "edits": 1, "players": [ADA, BOB]}


@pytest.mark.parametrize("expires", [True, False])
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda team: setattr(team, "edits", Team.edits + 5), {"edits": 5}),
        (lambda team: setattr(team, "token", "new"), {"token": "new", "edits": 1}),
        (lambda team: team.players.append(Player(name="bob")), {"players": [ADA, BOB]}),
        (
            lambda team: setattr(team.players[0], "name", Player.name + "m"),
            {"players": [{"id": 1, "name": "adam"}]},
        ),
    ],
    ids=["expression", "onupdate", "new related row", "expression in a related row"],
)
async def test_a_changed_row_is_read_after_its_flush(
    database, result_of, expires, change, expected
):
    @resource(scope="call")
    def session():
        with Session(database, expire_on_commit=expires) as db, db.begin():
            yield db

    def edit(number: int, *, db=needs(session)) -> Roster:
        change(team := db.get(Team, number))
        return team

    assert await result_of(edit, 1) == {"token": "secret", "edits": 0, "players": [ADA]} | expected


@pytest.mark.parametrize("expires", [True, False])
async def test_a_changed_row_beside_an_unsendable_value_is_rolled_back(database, expires):
    @resource(scope="call")
    def session():
        with Session(database, expire_on_commit=expires) as db, db.begin():
            yield db

    def edit(number: int, *, db=needs(session)) -> tuple[Roster, object]:
        team = db.get(Team, number)
        team.edits = Team.edits + 5
        return team, object()

    assert (await post(edit)).status_code == 500
    with Session(database) as db:
        assert db.get(Team, 1).edits == 0


async def test_a_property_does_not_reopen_its_closed_session(database, session):
    class Count(BaseModel):
        total: int

    class Counter:
        def __init__(self, db):
            self.db = db

        @property
        def total(self):
            return self.db.query(Team).count()

    counters = []

    def count(number: int, *, db=needs(session)) -> Count:
        counters.append(Counter(db))
        return counters[0]

    assert (await post(count)).json() == {"total": 1}
    assert database.pool.checkedout() == 0


async def test_a_conflict_is_raised_by_the_commit_of_the_resource(session):
    def sign(name: str, *, db=needs(session)) -> Signing:
        db.add(player := Player(name=name, team=db.get(Team, 1)))
        return player

    assert (await post(sign, "ada")).status_code == 422


async def test_a_serializer_may_need_the_id_of_an_async_session(database, result_of):
    @resource(scope="call")
    async def session():
        engine = create_async_engine(database.url.set(drivername="sqlite+aiosqlite"))
        async with AsyncSession(engine, expire_on_commit=False) as db, db.begin():
            yield db
        await engine.dispose()

    async def sign(name: str, *, db=needs(session)) -> Badge:
        db.add(player := Player(name=name, team_id=1))
        return player

    assert await result_of(sign, "bob") == BOB | {"label": "002"}


async def test_a_new_row_that_cannot_be_encoded_is_rolled_back(database, session):
    class Broken(Named):
        @field_serializer("name")
        def fail(self, name):
            raise ValueError(name)

    def sign(name: str, *, db=needs(session)) -> Broken:
        db.add(player := Player(name=name, team_id=1))
        return player

    assert (await post(sign, "bob")).status_code == 500
    with Session(database) as db:
        assert db.query(Player).count() == 1


async def test_a_new_row_that_is_read_only_once_still_has_its_id(session):
    def stream(name: str, *, db=needs(session)) -> Iterator[Named]:
        db.add(player := Player(name=name, team_id=1))
        yield player

    def pair(name: str, *, db=needs(session)) -> tuple[Named, Iterable[int]]:
        db.add(player := Player(name=name, team_id=1))
        return player, iter([7])

    assert (await post(stream, "bob")).json() == BOB
    assert (await post(pair, "cy")).json() == [{"id": 3, "name": "cy"}, [7]]


@dataclass
class Ticket:
    seats: Iterable[int]
    number: int | None = None


@resource(scope="call")
def numbering():
    tickets = []
    yield tickets
    for ticket in tickets:
        ticket.number = 17


def issue(seat: int, *, tickets=needs(numbering)) -> Ticket:
    tickets.append(Ticket([seat]))
    return tickets[0]


async def issue_async(seat: int, *, tickets=needs(numbering)) -> Ticket:
    return issue(seat, tickets=tickets)


@pytest.mark.parametrize("headers", [None, {"Idempotency-Key": "k"}])
@pytest.mark.parametrize("for_all_flows", [(), (numbering,)])
@pytest.mark.parametrize("function", [issue, issue_async])
async def test_a_response_has_what_a_resource_has_set(function, for_all_flows, headers):
    async with Engine(resources=for_all_flows) as engine:
        response = await post(function, 4, headers, engine=engine)
    assert response.json() == {"seats": [4], "number": 17}


async def test_an_iterator_in_a_result_keeps_its_items():
    def lazy(seat: int, *, tickets=needs(numbering)) -> list[Ticket]:
        return [Ticket(iter([seat]))]

    assert (await post(lazy, 4)).json() == [{"seats": [4], "number": None}]


async def test_a_result_that_needs_its_resource_is_sent(tmp_path):
    path = tmp_path / "report"

    @resource(scope="call")
    def report():
        path.write_text("ready")
        yield
        path.unlink()

    class Report(BaseModel):
        @computed_field
        def content(self) -> str:
            return path.read_text()

    def show(number: int, *, _=needs(report)) -> Report:
        return Report()

    assert (await post(show)).json() == {"content": "ready"}


async def test_a_call_without_such_a_resource_encodes_once():
    encoded = []

    class Counted(Named):
        @field_serializer("name")
        def count(self, name):
            encoded.append(name)

    @flow
    def show(number: int) -> Counted:
        return Counted(**ADA)

    await post(show)
    assert encoded == ["ada"]
