"""Followers of engines, entities, other event loops and browsers, on real time."""

import asyncio
import json
from contextlib import aclosing
from dataclasses import dataclass

import pytest
from pydantic import BaseModel, Field

from holon_actors import ConfigError, DurableEngine, Entity, Rejected, Request, handler
from holon_actors.durable import EntityRef
from holon_actors.stored.callers import frames
from holon_actors.testing import TestEngine, get_effects
from tests.stored.live.rooms import Room, Talk

pytestmark = pytest.mark.slow


@dataclass
class Seat:
    name: str


@dataclass
class Player(Seat):
    cards: str


class Login(BaseModel):
    name: str
    token: str = Field(exclude=True)


@dataclass(frozen=True)
class GetSeat(Request[Seat]):
    pass


class Table(Room):
    @handler
    def get_dealer(self) -> Seat:
        return Player("ada", "two aces")

    @handler
    def refuse(self) -> None:
        raise Rejected("not invited")

    @handler
    def log_in(self) -> None:
        self.broadcast(Login(name="ada", token="secret"))

    def receive(self, message, sender):
        if isinstance(message, GetSeat):
            return self.get_dealer()
        return super().receive(message, sender)


class Club(Entity[Talk]):
    def members_changed(self):
        self.broadcast(self.members)

    @handler
    def read(self, user: str) -> str:
        if user == "eve":
            raise LookupError(user)
        return "snapshot"

    @handler
    def introduce(self) -> None:
        self.broadcast(Club.ref("other"))


async def read_event(parts):
    while (part := await anext(parts)).startswith(b":"):
        pass
    kind, data = part.decode().strip().split("\n")
    return kind.removeprefix("event: "), json.loads(data.removeprefix("data: "))


async def test_a_test_engine_calls_the_hook_of_an_entity_at_once():
    async with TestEngine(entities=[Club]) as engine:
        club = engine.ref(Club, "chess")
        async with aclosing(club.follow(Club.read("ada"), member="ada")) as items:
            assert [await anext(items), await anext(items)] == ["snapshot", ["ada"]]
            await club.ask(Club.introduce())
            other = await anext(items)
            assert other == EntityRef("Club", "other")
            assert await other.ask(Club.read("ada")) == "snapshot"
            with pytest.raises(LookupError):
                await anext(club.follow(Club.read("eve")))
            assert await anext(items) == "snapshot"


async def test_a_follower_leaves_before_the_next_ask_of_its_task():
    async with TestEngine(entities=[Room]) as engine:
        room = engine.ref(Room, "tea")
        async with aclosing(room.follow(Room.read(), member="ada")) as items:
            await anext(items)
            assert await room.ask(Room.list_members()) == ["ada"]
        assert await room.ask(Room.list_members()) == []


async def test_a_snapshot_comes_after_the_sends_of_its_task():
    async with DurableEngine(":memory:", entities=[Room]) as engine:
        room = engine.ref(Room, "tea")
        await room.send(Room.say("sent"))
        async with aclosing(room.follow(Room.read())) as items:
            assert await anext(items) == ["sent"]


async def test_a_follower_may_run_on_another_event_loop():
    async def follow(room):
        async with aclosing(room.follow(Room.read(), member="ada")) as items:
            seen = [await anext(items)]
            await room.ask(Room.show([1, 2]))
            return [*seen, await anext(items), await anext(items)]

    async with DurableEngine(":memory:", entities=[Room]) as engine:
        room = engine.ref(Room, "tea")
        assert await asyncio.to_thread(asyncio.run, follow(room)) == [[], 1, 2]
        assert await room.ask(Room.list_members()) == []


@pytest.mark.parametrize("cls", [Table, "Table"])
@pytest.mark.parametrize("message", [Table.get_dealer(), GetSeat()])
async def test_a_browser_gets_no_undeclared_or_excluded_field(cls, message):
    async with DurableEngine(":memory:", entities=[Table]) as engine:
        await engine.ref(Table, "1").ask(Room.read())
        table = engine.system.cluster.ref(cls, "1")
        async with aclosing(table.server_sent_events(snapshot=message)) as parts:
            assert await read_event(parts) == ("snapshot", {"name": "ada"})
            await table.ask(Table.log_in())
            assert await read_event(parts) == ("Login", {"name": "ada"})


async def test_a_refused_browser_gets_the_event_error():
    async with DurableEngine(":memory:", entities=[Table]) as engine:
        parts = engine.ref(Table, "1").server_sent_events(snapshot=Table.refuse())
        assert await read_event(parts) == ("error", {"message": "not invited"})
        assert [part async for part in parts] == []


async def test_an_idle_stream_has_comments_and_ends_with_its_engine(monkeypatch):
    monkeypatch.setattr(frames, "ALIVE_S", 0.01)
    async with DurableEngine(":memory:", entities=[Table]) as engine:
        parts = engine.ref(Table, "1").server_sent_events(snapshot=Room.read())
        assert await read_event(parts) == ("snapshot", [])
        assert await anext(parts) == b":\n\n"
    assert {part async for part in parts} <= {b":\n\n"}


async def test_a_stream_with_a_snapshot_has_no_position():
    async with DurableEngine(":memory:", entities=[Table]) as engine:
        table = engine.ref(Table, "1")
        with pytest.raises(ConfigError, match="either after= or snapshot="):
            table.server_sent_events("5", snapshot=Room.read())
        with pytest.raises(ConfigError, match="member= needs snapshot="):
            table.server_sent_events(member="ada")


def test_a_direct_call_records_its_broadcasts():
    room = Room("tea")
    room.ban("eve")
    assert (get_effects(room).broadcasts, room.members) == ([-1], [])
