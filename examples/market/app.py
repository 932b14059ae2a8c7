"""The market's routes. It trusts the user that a request names, so put your login in front."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated

from actors import Auction, Bid, Lot, User, Wallet, settle
from fastapi import FastAPI, Header, HTTPException, Request
from fastapi.responses import FileResponse, JSONResponse, StreamingResponse
from pydantic import BaseModel, Field
from queries import BOOKS, OPEN_AUCTIONS, STORE, database

from holon_actors import ActorStopped, DurableEngine, Rejected, RowRefused, transact
from holon_actors.durable import KeyReused

Name = Annotated[str, Field(pattern=r"^[\w.@+-]{1,100}$")]
Positive = Annotated[int, Field(gt=0, lt=10**9)]
RequestId = Annotated[str, Header(alias="Idempotency-Key", min_length=1, max_length=100)]
engine = DurableEngine(STORE, [settle], entities=[Auction, User, Wallet])


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    async with engine:
        yield
    await database.dispose()


app = FastAPI(lifespan=lifespan)


@app.exception_handler(Rejected)
@app.exception_handler(KeyReused)
async def refuse(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 409)


@app.exception_handler(ActorStopped)
@app.exception_handler(ConnectionError)
@app.exception_handler(TimeoutError)
async def ask_to_repeat(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "the outcome is unknown, so repeat the request"}, 503)


@app.put("/users/{user}")
async def sign_up(user: Name, mail: Name) -> None:
    profile = engine.ref(User, user), User.sign_up(mail)
    try:
        await transact(profile, (engine.ref(Wallet, user), Wallet.open()))
    except RowRefused:
        raise HTTPException(409, "the address is taken") from None


@app.post("/users/{user}/deposits")
async def deposit(user: Name, cents: Positive, request_id: RequestId) -> int:
    return await engine.ref(Wallet, user).ask(Wallet.deposit(cents), id=request_id)


@app.put("/auctions/{name}")
async def sell(name: Name, seller: Name, category: Name, seconds: Positive = 86_400) -> None:
    await engine.ref(Auction, name).ask(Auction.open(seller, category, seconds))


@app.post("/auctions/{name}/bids")
async def bid(name: Name, user: Name, cents: Positive, request_id: RequestId) -> int:
    """Return what is left in the bidder's wallet."""
    left, _ = await transact(
        (engine.ref(Wallet, user), Wallet.pay(cents)),
        (engine.ref(Auction, name), Auction.bid(Bid(user, cents))),
        id=f"{user}/{request_id}",
    )
    return left


@app.get("/auctions/{name}")
async def read_auction(name: Name) -> Lot:
    lot = await engine.ref(Auction, name).ask(Auction.read())
    if lot.status == "new":
        raise HTTPException(404, "there is no such auction")
    return lot


@app.get("/auctions/{name}/bids")
async def follow(name: Name, last_event_id: Annotated[str, Header()] = "") -> StreamingResponse:
    events = engine.ref(Auction, name).server_sent_events(last_event_id)
    return StreamingResponse(events, media_type="text/event-stream")


class Offer(BaseModel):
    key: str
    cents: int


@app.get("/auctions")
async def list_auctions(category: Name, after: Name | None = None) -> list[Offer]:
    async with database.connect() as connection:
        rows = await connection.execute(OPEN_AUCTIONS, {"category": category, "after": after or ""})
        return [Offer(**row) for row in rows.mappings()]


@app.get("/books")
async def read_books() -> dict[str, int]:
    async with database.connect() as connection:
        return dict((await connection.execute(BOOKS)).mappings().one())


@app.get("/")
async def show_page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))
