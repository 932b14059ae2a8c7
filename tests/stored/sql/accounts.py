"""A class with a ledger in a table of the user's, and real engines for it."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, make_dataclass

from holon_actors import DurableEngine, Rejected, RowRefused, StoredActor, handler
from tests.stored.sql.wallets import run_sql

LEDGER = "CREATE TABLE ledger (reference text PRIMARY KEY, account text, total bigint)"


@dataclass
class Line:
    reference: str
    account: str
    total: int


@dataclass
class Count:
    total: int = 0


class Counter(StoredActor[Count]):
    @handler
    def add(self) -> int:
        self.state.total += 1
        return self.state.total

    @handler
    def read(self) -> int:
        return self.state.total


class Account(Counter, tables={"ledger": Line}):
    @handler
    def book(self, reference: str) -> int:
        self.insert(Line(reference, self.key, self.add()))
        return self.state.total

    @handler
    async def book_slowly(self, reference: str) -> int:
        await asyncio.sleep(0)
        return self.book(reference)

    @handler(raises=RowRefused)
    async def book_and_save(self, reference: str) -> int:
        self.book(reference)
        await self.save()
        return self.state.total

    @handler
    def book_and_reply(self, reference: str) -> None:
        self.reply(self.book(reference))

    @handler
    def book_and_fail(self, reference: str) -> None:
        self.book(reference)
        raise Rejected("no")

    @handler
    def pass_on(self, key: str, references: list[str]) -> None:
        for reference in references:
            self.send(Account.ref(key), Account.book(reference))

    @handler
    def erase(self) -> None:
        self.delete()


def make_writer(tables):
    """Return a class that inserts the rows of a test. `tables` has the fields of each table."""
    row_classes = {
        name: fields if isinstance(fields, type) else make_dataclass("Row", fields.items())
        for name, fields in tables.items()
    }

    class Writer(StoredActor[Count], tables=row_classes):
        @handler
        def write(self, rows: list) -> None:
            for name, *values in rows:
                self.insert(row_classes[name](*values))

    return Writer


async def create_tables(store, *statements):
    """Create a store, and then some tables beside it."""
    async with DurableEngine(store) as engine:
        await engine.count()
    for statement in statements:
        run_sql(store, statement)


@asynccontextmanager
async def running(store, *classes, flows=()):
    async with DurableEngine(store, flows, entities=classes or [Account, Counter]) as engine:
        yield engine


def ask(ref, message, **options):
    return ref.ask(message, timeout=60, **options)


async def list_failures(calls):
    """Return the class of each error among concurrent calls, by the position of its call."""
    replies = await asyncio.gather(*calls, return_exceptions=True)
    return {at: type(reply) for at, reply in enumerate(replies) if isinstance(reply, Exception)}


def list_references(store):
    return [row[0] for row in run_sql(store, "SELECT reference FROM ledger ORDER BY total")]
