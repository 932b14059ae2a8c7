"""Stands in for a payment provider, which accepts each idempotency key once."""

from fastapi import FastAPI, Request

app = FastAPI()
payouts: dict[str, object] = {}


@app.post("/payouts")
async def pay(request: Request) -> None:
    payouts.setdefault(request.headers["Idempotency-Key"], await request.json())


@app.get("/payouts")
async def list_payouts() -> list[object]:
    return [*payouts.values()]
