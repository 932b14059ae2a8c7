"""The routes of `examples/market` that the benchmark calls, on SQLAlchemy Core and PostgreSQL.

Run as a program, it creates the tables.
"""

import asyncio
import os
from datetime import UTC, datetime, timedelta
from typing import Annotated

import sqlalchemy as sa
from fastapi import FastAPI, Header, HTTPException
from pydantic import BaseModel, Field
from sqlalchemy.ext.asyncio import AsyncConnection, create_async_engine

Name = Annotated[str, Field(pattern=r"^[\w.@+-]{1,100}$")]
Positive = Annotated[int, Field(gt=0, lt=10**9)]
RequestId = Annotated[str, Header(alias="Idempotency-Key", min_length=1, max_length=100)]

_URL = os.environ["STORE"].replace(":", "+asyncpg:", 1)
# Without an overflow, no connection is opened under load. A read needs no `BEGIN`.
writer = create_async_engine(_URL, pool_size=8, max_overflow=0)
reader = create_async_engine(_URL, pool_size=8, max_overflow=0, isolation_level="AUTOCOMMIT")

tables = sa.MetaData()
users = sa.Table(
    "users",
    tables,
    sa.Column("key", sa.Text, primary_key=True),
    sa.Column("mail", sa.Text, unique=True),
    sa.Column("cents", sa.BigInteger, default=0),
)
auctions = sa.Table(
    "auctions",
    tables,
    sa.Column("key", sa.Text, primary_key=True),
    sa.Column("status", sa.Text, default="open"),
    sa.Column("seller", sa.Text),
    sa.Column("category", sa.Text),
    sa.Column("ends_at", sa.DateTime(timezone=True)),
    sa.Column("leader", sa.Text),
    sa.Column("cents", sa.BigInteger, default=0),
    sa.Index("lots", "status", "category", "key"),
)
bids = sa.Table(
    "bids",
    tables,
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("auction", sa.Text, index=True),
    sa.Column("bidder", sa.Text),
    sa.Column("cents", sa.BigInteger),
    sa.Column("cents_left", sa.BigInteger),
)

# Statements that are built once cost SQLAlchemy the least.
_IS_NAMED = auctions.c.key == sa.bindparam("name")
READ_AUCTION = sa.select(auctions).where(_IS_NAMED)
LOCK_AUCTION = READ_AUCTION.with_for_update()
UPDATE_AUCTION = auctions.update().where(_IS_NAMED)
FIND_BID = sa.select(bids).where(bids.c.id == sa.bindparam("id"))
ADD_BID = bids.insert()
ADD_CENTS = (
    users.update()
    .where(users.c.key == sa.bindparam("user"))
    .values(cents=users.c.cents + sa.bindparam("change"))
    .returning(users.c.cents)
)
OPEN_AUCTIONS = sa.text("""
    SELECT key, cents FROM auctions
    WHERE status = 'open' AND category = :category AND key > :after ORDER BY key LIMIT 20
""")

app = FastAPI()


class Lot(BaseModel):
    """An auction, as a read returns it."""

    status: str
    seller: str
    category: str
    ends_at: datetime
    leader: str | None
    cents: int


class Offer(BaseModel):
    """An entry of a page."""

    key: str
    cents: int


@app.put("/users/{user}")
async def sign_up(user: Name, mail: Name) -> None:
    """Add a user, for the benchmark's setup."""
    async with writer.begin() as connection:
        await connection.execute(users.insert(), {"key": user, "mail": mail})


@app.post("/users/{user}/deposits")
async def deposit(user: Name, cents: Positive) -> int:
    """Add money, for the benchmark's setup."""
    async with writer.begin() as connection:
        return await _add_cents(connection, user, cents)


@app.put("/auctions/{name}")
async def sell(name: Name, seller: Name, category: Name) -> None:
    """Open an auction, for the benchmark's setup."""
    ends_at = datetime.now(UTC) + timedelta(days=1)
    lot = {"key": name, "seller": seller, "category": category, "ends_at": ends_at}
    async with writer.begin() as connection:
        await connection.execute(auctions.insert(), lot)


@app.post("/auctions/{name}/bids")
async def bid(name: Name, user: Name, cents: Positive, request_id: RequestId) -> int:
    """Take the money, refund the last leader, and return what is left in the bidder's wallet."""
    bid_id = f"{user}/{request_id}"
    async with writer.begin() as connection:
        lot = (await connection.execute(LOCK_AUCTION, {"name": name})).first()
        if lot is None or datetime.now(UTC) >= lot.ends_at or cents <= lot.cents:
            # A repeated bid always gets here, so a new one needs no search for its id.
            first = (await connection.execute(FIND_BID, {"id": bid_id})).first()
            if first is None:
                raise HTTPException(409, "the bid is too low")
            return int(first.cents_left)

        changes = {user: -cents}
        if lot.leader is not None:
            changes[lot.leader] = changes.get(lot.leader, 0) + lot.cents
        # The order of the keys avoids deadlocks.
        balances = {key: await _add_cents(connection, key, changes[key]) for key in sorted(changes)}
        if balances[user] < 0:
            raise HTTPException(409, "the wallet lacks the money")
        await connection.execute(UPDATE_AUCTION, {"name": name, "leader": user, "cents": cents})
        row = {"id": bid_id, "auction": name, "bidder": user, "cents": cents}
        await connection.execute(ADD_BID, {**row, "cents_left": balances[user]})
        return balances[user]


async def _add_cents(connection: AsyncConnection, user: str, change: int) -> int:
    return int((await connection.execute(ADD_CENTS, {"user": user, "change": change})).scalar_one())


@app.get("/auctions/{name}")
async def read_auction(name: Name) -> Lot:
    """Return one auction."""
    async with reader.connect() as connection:
        row = (await connection.execute(READ_AUCTION, {"name": name})).mappings().first()
    if row is None:
        raise HTTPException(404, "there is no such auction")
    return Lot(**row)


@app.get("/auctions")
async def list_auctions(category: Name, after: Name | None = None) -> list[Offer]:
    """Return a page of open auctions."""
    async with reader.connect() as connection:
        rows = await connection.execute(OPEN_AUCTIONS, {"category": category, "after": after or ""})
        return [Offer(**row) for row in rows.mappings()]


async def _create_tables() -> None:
    async with writer.begin() as connection:
        await connection.run_sync(tables.create_all)
    await writer.dispose()


if __name__ == "__main__":
    asyncio.run(_create_tables())
