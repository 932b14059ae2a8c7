"""A snapshot has the number of its last event, and a history becomes server-sent events."""

import asyncio
import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple

import pytest
from pydantic import BaseModel, Field

from holon_actors import CodecError, StoredActor, blocking, handler
from holon_actors.persistence.codec import values
from tests.stored.kit import Account, Payer, simulated

pytestmark = pytest.mark.slow


@dataclass
class Sold:
    at: datetime
    price: Decimal
    mean: float


class Invited(BaseModel):
    name: str
    token: str = Field(exclude=True)


class Board(Payer, keep_events=3):
    @handler
    def snapshot(self, events: list[str]) -> int:
        for event in events:
            self.emit(event)
        return self.last_event

    @handler
    def say_all_kinds(self) -> None:
        self.emit(Sold(datetime(2030, 1, 2, tzinfo=UTC), Decimal("9.90"), float("nan")))
        self.emit(Invited(name="Ada", token="secret"))
        self.emit("two\nlines\u2028")

    @handler
    def sell_and_go_on(self) -> None:
        self.emit(Sold(datetime.now(UTC), Decimal(1), 1.0))
        self.emit("next")


@dataclass(frozen=True)
class User:
    name: str


@dataclass(frozen=True)
class Bidder(User):
    limit: int


@dataclass(frozen=True)
class Lot:
    leader: User


@dataclass
class OpenLot:
    leader: User | Bidder


class Pair(NamedTuple):
    leader: User


BIDDER = Bidder("ada", 900)
SHOWN_LOT = {"leader": {"name": "ada"}}
ITEMS = {
    "a dataclass": (Lot(BIDDER), SHOWN_LOT),
    "a named tuple": (Pair(BIDDER), [{"name": "ada"}]),
    "in containers": ({"lots": [(Lot(BIDDER),)]}, {"lots": [[SHOWN_LOT]]}),
    "in a set": ({Lot(BIDDER)}, [SHOWN_LOT]),
    "a union": (OpenLot(BIDDER), {"leader": {"name": "ada", "limit": 900}}),
    "no hint": (BIDDER, {"name": "ada", "limit": 900}),
    "against its hint": (User({"first": "ada"}), {"name": {"first": "ada"}}),
}


@dataclass
class Shown:
    count: int = 0


class Auction(StoredActor[Shown, Lot | OpenLot | Pair | Bidder]):
    @handler
    def read(self) -> None:
        pass

    @handler
    def show(self, name: str) -> None:
        item, _ = ITEMS[name]
        self.emit(item)


class LateBoard(Board, save_every=600):
    pass


async def read_events(stream, count):
    body = b""
    while body.count(b"data:") < count:
        body += await anext(stream)
    return [event for event in body.decode().split("\n\n") if event not in ("", ":")]


@pytest.mark.parametrize("cls", [Board, LateBoard])
@simulated
async def test_a_stream_goes_on_behind_the_last_event_of_a_snapshot(bank, cls):
    await bank.host_all(cls)
    board = bank.ref(cls)
    assert await board.ask(Board.snapshot([])) == 0
    await board.ask(Account.close())
    assert await board.ask(Board.snapshot(["a", "b"])) == 2
    await board.ask(Account.close())
    last_event = await board.ask(Board.snapshot([]))
    await board.ask(Board.snapshot(["c"]))
    assert await read_events(board.server_sent_events(last_event), 1) == ['id: 3\ndata: "c"']


@simulated
async def test_each_event_has_its_kind_and_one_line_of_json(bank):
    await bank.host_all(Board)
    await bank.ref(Board).ask(Board.say_all_kinds())
    sold = '{"at": "2030-01-02T00:00:00+00:00", "price": "9.90", "mean": null}'
    assert await read_events(bank.ref(Board).server_sent_events(), 3) == [
        f"id: 1\nevent: Sold\ndata: {sold}",
        'id: 2\nevent: Invited\ndata: {"name": "Ada"}',
        'id: 3\ndata: "two\\nlines\\u2028"',
    ]


@pytest.mark.parametrize("name", ITEMS)
@simulated
async def test_an_item_has_only_the_fields_that_its_hints_declare(bank, name):
    await bank.host_all(Auction)
    auction = bank.ref(Auction)
    live = auction.server_sent_events(snapshot=Auction.read())
    await read_events(live, 1)
    await auction.ask(Auction.show(name))
    _, expected = ITEMS[name]
    for stream in live, auction.server_sent_events(after=0):
        (event,) = await read_events(stream, 1)
        assert json.loads(event.partition("data:")[2]) == expected


@pytest.mark.parametrize(
    ("after", "first_id", "has_gap"),
    [
        (None, 3, False),
        ("", 3, False),
        ("2", 3, False),
        (0, 2, True),
        ("1", 2, True),
        ("99", 5, True),
        ("-1", 5, True),
        ("\nid: 7", 5, True),
        ("9" * 5_000, 5, True),
    ],
    ids=lambda value: repr(value)[:12],
)
@simulated
async def test_any_id_of_a_browser_leads_to_the_next_events(bank, after, first_id, has_gap):
    await bank.host_all(Board)
    await bank.ref(Board).ask(Board.snapshot([*"abcde"]))
    stream = bank.ref(Board).server_sent_events(after)
    events = await read_events(stream, 1)
    assert events[0].startswith(f"id: {first_id}\n")
    assert (f'event: gap\ndata: {{"next":{first_id + 1}}}' in events[0]) == has_gap
    await bank.ref(Board).ask(Board.snapshot(["f"]))
    while events[-1] != 'id: 6\ndata: "f"':
        events += await read_events(stream, 1)
    assert len(events) == 7 - first_id


@simulated
async def test_an_event_that_cannot_be_read_is_a_gap(bank, monkeypatch):
    def load_or_fail(data, *arguments, **options):
        if b"Sold" in data:
            raise CodecError("its class has changed")
        return load_event(data, *arguments, **options)

    load_event = values.load_event
    monkeypatch.setattr(values, "load_event", load_or_fail)
    await bank.host_all(Board)
    await bank.ref(Board).ask(Board.sell_and_go_on())
    events = await read_events(bank.ref(Board).server_sent_events(), 2)
    assert events == ['id: 1\nevent: gap\ndata: {"next":2}', 'id: 2\ndata: "next"']


@simulated
async def test_an_idle_stream_has_comments_and_ends_with_its_system(bank):
    await bank.host_all(Board)
    stream = bank.ref(Board).server_sent_events()
    began_at = bank.sim.time()
    assert [await anext(stream) for _ in range(3)] == [b":\n\n"] * 3
    assert round(bank.sim.time() - began_at) == 30
    ending = asyncio.ensure_future(anext(stream, None))
    await asyncio.sleep(1)
    await bank.caller.shutdown()
    assert await ending is None


def test_code_without_await_gets_the_same_stream():
    with blocking.ActorSystem("site", ask_timeout=30) as system:
        system.cluster.host(Board, store=":memory:")
        board = system.cluster.ref(Board, "ada")
        board.ask(Board.snapshot(["a", "b"]))
        stream = board.server_sent_events("1")
        assert [next(stream), next(stream)] == [b":\n\n", b'id: 2\ndata: "b"\n\n']
