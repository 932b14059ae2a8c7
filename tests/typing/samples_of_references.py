"""Samples for `test_typing` and for pyright. See `samples_of_actors` for the comments.

Both checkers have to object to each line with an `E`, and to no other.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from typing import Any, TypedDict, assert_type

from pydantic import BaseModel

from holon_actors import (
    Actor,
    ActorRef,
    ActorSystem,
    Args,
    ClusterClient,
    DurableEngine,
    Entity,
    MessageTo,
    Request,
    StoredActor,
    StoredRef,
    blocking,
    flow,
    flows,
    handler,
    testing,
    transact,
)
from holon_actors.durable import EntityRef, JobUpdate


@dataclass
class Stock:
    count: int = 0


@dataclass
class Lent:
    reader: str


@dataclass
class Typing:
    reader: str


class LentFields(TypedDict):
    reader: str


class Inventory(BaseModel, Request[list[str]]):
    year: int


@flow
async def notify(lent: Lent) -> bool:
    return True


@flow
def add(a: int, b: int) -> int:
    return a + b


@flow
async def sweep() -> None: ...


@flow
async def lend_later(reader: str) -> None:
    await flows.submit(notify, Lent(reader))
    await flows.submit("notify", reader)
    await flows.submit(notify, reader)  # E: misc


def print_label(lent: Lent) -> None: ...


class Pingable:
    @handler
    def ping(self) -> bool:
        return True


class Counted[S: Stock](StoredActor[S]):
    @handler
    def count(self) -> int:
        return self.state.count


class Shelf(Pingable, Counted[Stock]):
    @handler
    async def titles(self) -> AsyncIterator[str]:
        yield "Emma"


class Item(StoredActor[Stock], ABC):
    @handler
    @abstractmethod
    def weigh(self) -> float: ...


class Fines(Entity[Stock, Lent]):
    @handler
    async def total(self) -> int:
        assert_type(await self.ask(Fines.ref("b"), Fines.total()), int)
        await self.ask(Fines.ref("b"), Shelf.count())  # E: misc
        self.emit(Stock())  # E: arg-type
        return 0


class Book(StoredActor[Stock, Lent | Typing]):
    @handler
    def title(self) -> str:
        return "Emma"

    @handler
    def notified(self, update: JobUpdate[bool], attempt: int = 0) -> None: ...

    @handler
    def lend(self, reader: str) -> None:
        self.send(Shelf.ref("a"), Shelf.count())
        self.send(Fines.ref("a"), Fines.total())
        self.send(self.ref, Book.title())
        self.send(Shelf.ref("a"), Book.title())  # E: misc
        self.send(Fines.ref("a"), Book.title())  # E: misc
        self.send(Shelf.ref("a"), Shelf.count)  # E: arg-type

        self.remind("due", Book.title(), after="1h")
        self.remind("due", Lent(reader), after="1h")
        self.remind("due", Shelf.count(), after="1h")  # E: arg-type
        self.remind("due", Book.title, after="1h")  # E: arg-type

        self.submit(notify, Lent(reader), then=Book.notified)
        self.submit(notify, {"reader": reader}, then=partial(Book.notified, attempt=1))
        self.submit(notify, LentFields(reader=reader))
        self.submit(notify, notify.args(Lent(reader)))
        self.submit(add, (1, 2))
        self.submit(sweep)
        self.submit("notify", reader, then=Book.notified)
        self.submit(print_label, Lent(reader))
        self.submit(notify, Stock())  # E: misc
        self.submit(add, [1, 2], then=Book.notified)  # E: arg-type

        self.emit(Lent(reader))
        self.broadcast(Typing(reader))
        self.emit(Stock())  # E: arg-type
        self.broadcast(reader)  # E: arg-type


class Clerk(Actor):
    @handler
    async def serve(self, shelf: StoredRef[Shelf], anyone: ActorRef[Any]) -> None:
        assert_type(await self.ask(shelf, Shelf.count()), int)
        assert_type(await self.ask(anyone, Book.title()), str)
        self.tell(anyone, Book.title())
        self.tell(shelf, Shelf.count())
        self.tell(shelf, Book.title())  # E: misc
        await self.ask(shelf, Book.title())  # E: misc


def forward(shelf: StoredRef[Shelf], message: MessageTo[Shelf]) -> None:
    shelf.tell(message)


async def ask_and_tell(engine: DurableEngine, client: ClusterClient, system: ActorSystem) -> None:
    shelf = engine.ref(Shelf, "a")
    assert_type(shelf, StoredRef[Shelf])
    assert_type(client.ref(Shelf, "a"), StoredRef[Shelf])
    assert_type(system.cluster.ref(Shelf, "a"), StoredRef[Shelf])
    assert_type(Shelf.ref("a"), StoredRef[Shelf])
    assert_type(engine.ref(Fines, "a"), EntityRef[Fines])

    assert_type(await shelf.ask(Shelf.count()), int)
    assert_type(await shelf.ask(Counted[Any].count()), int)
    assert_type(await shelf.ask(Pingable.ping()), bool)
    assert_type(await shelf.ask(Inventory(year=2030)), list[str])
    assert_type(shelf.ask_future(Shelf.count()).result(), int)
    assert_type(await client.ref(Item, "a").ask(Item.weigh()), float)
    forward(shelf, Shelf.count())

    await shelf.ask(Book.title())  # E: arg-type
    await shelf.ask(Shelf.count)  # E: call-overload
    shelf.ask_future(Book.title())  # E: arg-type
    shelf.tell(Book.title())  # E: arg-type
    await shelf.send(Book.title())  # E: arg-type
    forward(shelf, Book.title())  # E: arg-type
    forward(Book.ref("a"), "a text")  # E: arg-type
    await engine.ref(Fines, "a").ask(Book.title())  # E: arg-type
    await engine.ref(Fines, "a").send(Book.title())  # E: arg-type
    engine.ref(Fines, "a").tell(Book.title())  # E: arg-type


async def send_plain_values[T](
    shelf: StoredRef[Shelf], anything: object, value: T, either: Request[int] | str
) -> None:
    await shelf.ask(anything)
    await shelf.ask(value)
    await shelf.ask(either)
    await shelf.ask(None)
    await shelf.ask(("count", 1))
    await shelf.ask({"count": []})
    await shelf.ask(Stock)
    await shelf.ask(print_label)


async def name_no_class(
    client: ClusterClient, system: ActorSystem, bare: StoredRef, plain: ActorRef[Any]
) -> None:
    assert_type(await bare.ask(Book.title()), str)
    assert_type(await plain.ask(Book.title()), str)
    assert_type(await client.ref("Book", "a").ask(Book.title()), str)
    assert_type(system.cluster.ref(Clerk, "a"), ActorRef[Any])
    system.spawn(Clerk).tell(Book.title())
    refs: list[StoredRef] = [Book.ref("a"), Shelf.ref("a")]
    refs[0].tell(Book.title())
    async for _, event in bare.history():
        assert_type(event, Any)


async def read(shelf: StoredRef[Shelf], book: StoredRef[Book], fines: EntityRef[Fines]) -> None:
    async for title in shelf.stream(Shelf.titles()):
        assert_type(title, str)
    async for _, event in book.history():
        assert_type(event, Lent | Typing)
    async for _, undeclared in shelf.history():
        assert_type(undeclared, Any)
    async for _, lent in fines.history():
        assert_type(lent, Lent)
    async for item in book.follow(Book.title()):
        assert_type(item, str | Lent | Typing)
    async for fine in fines.follow(Fines.total()):
        assert_type(fine, int | Lent)
    book.follow("a plain value")
    book.server_sent_events(snapshot=Book.title())

    book.stream(Shelf.titles())  # E: arg-type
    book.follow(Shelf.count())  # E: arg-type
    book.follow(Book.title)  # E: call-overload
    fines.follow(Book.title())  # E: arg-type
    book.server_sent_events(snapshot=Shelf.count())  # E: arg-type


async def change_together(shelf: StoredRef[Shelf], book: StoredRef[Book], bare: StoredRef) -> None:
    count, title = (shelf, Shelf.count()), (book, Book.title())
    assert_type(await transact(count, title), tuple[int, str])
    assert_type(await transact((bare, Book.title()), (shelf, "plain")), tuple[str, Any])
    assert_type(await transact(title, (Fines.ref("a"), Fines.total())), tuple[str, int])
    six = await transact(count, title, count, title, count, title)
    assert_type(six, tuple[int, str, int, str, int, str])
    counts = await transact(*[(Shelf.ref(key), Shelf.count()) for key in "abc"])
    assert_type(counts, tuple[int, ...])
    mixed = [count, title]
    await transact(*mixed)
    await transact(count, title, count, title, count, title, count)

    await transact((book, Shelf.count()))  # E: misc
    await transact(count, (book, Shelf.count()))  # E: misc
    await transact(count, (book, Book.title))  # E: arg-type
    await transact(count, title, count, title, count, (shelf, Book.title()))  # E: misc


async def submit_jobs(engine: DurableEngine, unknown: Any) -> None:
    assert_type(await (await engine.submit(notify, Lent("ada"))), bool)
    assert_type(await (await engine.submit(notify, {"reader": "ada"})), bool)
    assert_type(await (await engine.submit(notify, unknown)), bool)
    assert_type(await (await engine.submit(add, Args(1, 2))), int)
    await engine.submit(add, [1, 2])
    await engine.submit(sweep)
    await engine.submit("notify", 1)
    await engine.submit(print_label, Lent("ada"))
    await engine.submit(Lent, "ada")
    await engine.submit(notify, Stock())  # E: misc


def block(
    engine: blocking.DurableEngine, client: blocking.ClusterClient, system: blocking.ActorSystem
) -> None:
    shelf, book, fines = engine.ref(Shelf, "a"), client.ref(Book, "a"), engine.ref(Fines, "a")
    assert_type(system.cluster.ref(Shelf, "a"), blocking.StoredRef[Shelf])
    assert_type(blocking.EntityRef.of(Fines.ref("a")), blocking.EntityRef[Fines])
    assert_type(shelf.ask(Shelf.count()), int)
    assert_type(fines.ask(Fines.total()), int)
    assert_type(next(shelf.stream(Shelf.titles())), str)
    assert_type(next(book.history()), tuple[int, Lent | Typing])
    assert_type(next(fines.history()), tuple[int, Lent])
    assert_type(blocking.transact((book, Book.title()), (fines, Fines.total())), tuple[str, int])
    assert_type(engine.submit(notify, Lent("ada")).result(), bool)

    shelf.ask(Book.title())  # E: arg-type
    shelf.ask_future(Book.title())  # E: arg-type
    shelf.tell(Book.title())  # E: arg-type
    shelf.send(Shelf.count)  # E: arg-type
    book.stream(Shelf.titles())  # E: arg-type
    fines.ask(Book.title())  # E: arg-type
    fines.send(Book.title())  # E: arg-type
    blocking.transact((book, Book.title()), (shelf, Book.title()))  # E: misc
    engine.submit(notify, Stock())  # E: misc


async def try_out() -> None:
    async with testing.TestEngine(entities=[Shelf]) as engine:
        assert_type(await engine.ref(Shelf, "a").ask(Shelf.count()), int)
        await engine.ref(Shelf, "a").ask(Book.title())  # E: arg-type
    with testing.TestEngine(entities=[Shelf]) as blocking_engine:
        assert_type(blocking_engine.ref(Shelf, "a").ask(Shelf.count()), int)
        blocking_engine.ref(Shelf, "a").ask(Book.title())  # E: arg-type
