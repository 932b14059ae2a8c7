"""A stored row of SQLModel behaves like one whose session has closed."""

import pickle
from collections import Counter
from collections.abc import Iterator

import pytest
from holon_transports import CodecError
from holon_transports.codec._objects import sqlmodel
from sqlalchemy import StaticPool
from sqlalchemy.orm.exc import DetachedInstanceError
from sqlmodel import Session, create_engine, select

from holon_actors import flow, flows, needs, resource, testing
from holon_actors.persistence.codec import values
from holon_actors.util.values.item_copies import snapshot
from tests.durable.clubs import Club, Player, Shirt, Table
from tests.support.last_release import THIS_VERSION


@pytest.fixture
def db():
    options = {"check_same_thread": False}
    database = create_engine("sqlite://", poolclass=StaticPool, connect_args=options)
    Table.metadata.create_all(database)
    with Session(database) as session:
        session.add(Club(id=1, name="Rovers", players=[Player(id=1, name="Ada")]))
        session.commit()
        yield session
    database.dispose()


def stored(row):
    return values.load(values.dump(row))


@pytest.mark.parametrize("key", [None, 2])
def test_a_new_row_is_inserted(db, key):
    club = stored(Club(id=key, name="United"))
    club.players.append(stored(Player(name="Bob")))
    db.add(club)
    db.commit()
    assert [player.name for player in db.get(Club, 2).players] == ["Bob"]


def test_a_loaded_row_saves_only_its_changes(db):
    club = db.get(Club, 1)
    club.name = "Wanderers"
    club = stored(stored(club))
    db.close()
    db.get(Club, 1).city = "Kiel"
    db.commit()
    db.close()
    db.add(club)
    db.commit()
    assert db.exec(select(Club.name, Club.city)).all() == [("Wanderers", "Kiel")]


def test_a_relationship_raises_until_the_row_is_in_a_session(db):
    club = stored(db.get(Club, 1))
    with pytest.raises(DetachedInstanceError):
        len(club.players)
    assert len(db.merge(club).players) == 1


@pytest.mark.parametrize(
    "row",
    [
        lambda: Club(name="United", players=[Player(name="Bob")]),
        lambda: Player(name="Bob", club=Club(name="United")),
    ],
)
def test_related_rows_that_nothing_would_save_are_refused(row):
    with pytest.raises(CodecError, match="unsaved rows"):
        stored(row())


CHANGES = {
    "a removed club": (Player, lambda player: setattr(player, "club", None)),
    "removed players": (Club, lambda club: club.players.clear()),
    "a changed club": (Player, lambda player: setattr(player.club, "name", "United")),
    "a changed player": (Club, lambda club: setattr(club.players[0], "name", "Bob")),
}


@pytest.mark.parametrize(("table", "change"), CHANGES.values(), ids=CHANGES)
def test_a_change_of_a_relationship_that_nothing_would_save_is_refused(db, table, change):
    row = db.get(table, 1)
    change(row)
    db.close()
    with pytest.raises(CodecError, match="unsaved rows or changes"):
        stored(row)


def test_a_deleted_row_has_no_changes_to_lose(db):
    club = db.get(Club, 1)
    player = club.players.pop()
    db.delete(player)
    db.commit()
    assert stored(player).name == "Ada"


def test_a_relationship_that_was_only_read_is_left_out(db):
    club = db.get(Club, 1)
    assert club.players[0].club is club
    db.close()
    assert (stored(club).name, stored(club.players[0]).name) == ("Rovers", "Ada")


def test_a_relationship_may_change_together_with_its_foreign_key(db):
    club, leaving = db.get(Club, 1), db.get(Player, 1)
    db.close()
    leaving.club = leaving.club_id = None
    joining = Player(name="Bob", club=club, club_id=club.id)
    db.add_all(map(stored, [leaving, joining, Player(name="Cy", club=None)]))
    db.commit()
    clubs = db.exec(select(Player.name, Player.club_id)).all()
    assert dict(clubs) == {"Ada": None, "Bob": 1, "Cy": None}


def test_a_saved_row_in_a_relationship_without_its_foreign_key_is_refused(db):
    club = db.get(Club, 1)
    db.close()
    with pytest.raises(CodecError, match="set the foreign key instead"):
        stored(Player(name="Bob", club=club))


def test_related_rows_that_a_session_will_save_are_left_out(db):
    original = Club(name="United", players=[Player(name="Bob")])
    db.add(original)
    club = stored(stored(original))
    with pytest.raises(DetachedInstanceError, match=r"Club\.players was not stored"):
        len(pickle.loads(pickle.dumps(club)).players)


def test_rows_stay_equal_and_keep_their_private_attributes(db):
    players = [Player(name=name) for name in "abcde"]
    players[0]._goals = 3
    assert stored(players) == players
    assert [player._goals for player in stored(players)] == [3, 0, 0, 0, 0]
    assert stored(db.get(Club, 1)) == db.get(Club, 1)


@pytest.mark.parametrize("expires", [True, False])
def test_steps_pass_rows_to_each_other_across_replays(db, expires):
    @resource(scope="call")
    def session() -> Iterator[Session]:
        with Session(db.bind, expire_on_commit=expires) as own, own.begin():
            yield own

    @flow
    def save(club: Club, *, own: Session = needs(session)) -> Club:
        own.add(club)
        return club

    @flow
    def names(*, own: Session = needs(session)) -> list[tuple[int, str]]:
        return own.exec(select(Club.id, Club.name)).all()

    @flow
    def members(*, own: Session = needs(session)) -> list[tuple[Player, Club]]:
        return own.exec(select(Player, Club).join(Club)).all()

    @flow(durable=True)
    async def found(club: Club) -> list[tuple[int, str]]:
        club = await flows.step(save, club)
        ((player, _),) = await flows.step(members)
        await flows.sleep("1d")
        club.name = player.name
        await flows.step(save, club)
        await flows.sleep("1d")
        return await flows.step(names)

    with testing.TestEngine([found]) as engine:
        assert engine.execute(found, Club(name="United")) == [(1, "Rovers"), (2, "Ada")]


@pytest.mark.system
def test_a_process_that_has_never_used_the_class_reads_a_row(db):
    data = values.dump(db.get(Player, 1)).hex()
    assert THIS_VERSION.run("tests.durable.clubs", data, "unused").startswith("Ada ")


@pytest.mark.system
@pytest.mark.full
def test_the_previous_release_and_this_one_read_each_others_rows(db, previous_release):
    data = values.dump(db.get(Club, 1)).hex()
    name, data = previous_release.run("tests.durable.clubs", data, "used").split()
    club = values.load(bytes.fromhex(data))
    assert name == club.name == "Rovers"
    with pytest.raises(DetachedInstanceError):
        len(club.players)
    assert len(db.merge(club).players) == 1


def test_the_copy_of_a_reply_has_the_fields_that_a_commit_has_expired(db):
    club = Club(name="United")
    db.add(club)
    db.commit()
    assert snapshot(club, is_reply=True).model_dump() == {"id": 2, "name": "United", "city": "Bonn"}


def load_team(db):
    """Return three players of one club. The club, its players and their shirts are loaded."""
    db.get(Club, 1).players += [Player(name=name, shirts=[Shirt(size="M")]) for name in "BC"]
    db.commit()
    club = db.get(Club, 1)
    players = list(club.players)
    assert all(player.club.name and len(player.shirts) < 2 for player in players)
    assert [shirt.size for player in players for shirt in player.shirts] == ["M", "M"]
    db.close()
    return players


DISTANT_CHANGES = {
    "a column": lambda player: setattr(player.shirts[0], "size", "L"),
    "an added row": lambda player: player.shirts.append(Shirt(size="L")),
    "a removed row": lambda player: player.shirts.clear(),
}


@pytest.mark.parametrize("change", DISTANT_CHANGES.values(), ids=DISTANT_CHANGES)
def test_a_change_several_relationships_away_is_refused(db, change):
    first, second, _ = load_team(db)
    change(second)
    for row in (first, first.club):
        with pytest.raises(CodecError, match=r"lead to a (Shirt|Player) with unsaved changes"):
            stored(row)


def test_rows_that_lead_to_each_other_may_be_stored_together_with_their_changes(db):
    players = load_team(db)
    for player in players:
        player.name = "Pat"
    players.append(Player(name="Pat", club=players[0].club, club_id=1))
    db.add_all(stored(players))
    db.commit()
    assert db.exec(select(Player.name).where(Player.club_id == 1)).all() == ["Pat"] * 4


def test_each_related_row_is_checked_once_for_a_list(db, monkeypatch):
    players = load_team(db)
    checked = []
    monkeypatch.setattr(sqlmodel, "_is_changed", lambda state, _: checked.append(state.class_))
    stored(players)
    assert Counter(checked) == {Club: 1, Shirt: 2}
