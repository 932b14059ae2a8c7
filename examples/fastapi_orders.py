"""FastAPI and SQLAlchemy: an order and its job in one transaction, and points that count once.

export DATABASE_URL=postgresql://...
uvicorn fastapi_orders:app
holon worker fastapi_orders.py --store $DATABASE_URL --concurrency 10
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from sqlalchemy import func, make_url, select
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from holon_actors import flow, needs, resource
from holon_actors.durable import DurableEngine

URL = os.environ["DATABASE_URL"]
database = create_async_engine(make_url(URL).set(drivername="postgresql+psycopg"))
sessions = async_sessionmaker(database)
jobs = DurableEngine(URL)  # without flows it is only a client


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


class Reward(Base):
    __tablename__ = "rewards"
    id: Mapped[int] = mapped_column(primary_key=True)
    points: Mapped[int]


@resource(scope="call")
async def session() -> AsyncIterator[AsyncSession]:
    async with sessions.begin() as opened:
        yield opened


@flow(transaction=session)
async def reward(order_id: int, *, db: AsyncSession = needs(session)) -> None:
    order = await db.get_one(Order, order_id)
    db.add(Reward(points=order.cents // 100))


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with database.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    yield
    await database.dispose()


app = FastAPI(lifespan=lifespan)


@app.post("/orders")
async def place_order(cents: int) -> dict[str, str]:
    async with sessions.begin() as db:
        order = Order(cents=cents)
        db.add(order)
        await db.flush()  # assigns order.id
        job = await jobs.submit(reward, order.id, connection=db)
    return {"job": job.id}


@app.get("/points")
async def points() -> int:
    async with sessions() as db:
        return await db.scalar(select(func.sum(Reward.points))) or 0
