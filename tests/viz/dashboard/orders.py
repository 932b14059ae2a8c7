"""An application with something for every view of a store."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from holon_actors import Rejected, flow, flows, message
from holon_actors.durable import DurableEngine, Entity, JobPaused, Schedule
from holon_actors.storage.store import StoreFailure

HOSTILE = '<img src=x onerror="alert(1)">/a?b#c%41 &'
SECRET = "4111-1111"


@message
class Add:
    item: str


@dataclass
class Items:
    names: tuple[str, ...] = ()


class Cart(Entity[Items]):
    sold_out = frozenset({"lamp"})

    def receive(self, message, sender):
        if message.item in self.sold_out:
            raise Rejected("sold out")
        self.state.names += (message.item,)
        self.emit(message)
        self.remind("gift", Add(f"gift for {message.item}"), after="1h")


class Switched:
    """A store that can be turned off."""

    def __init__(self, store):
        self.store, self.name, self.close = store, store.name, store.close
        self.is_off = False

    async def read(self, ranges, counted=()):
        if self.is_off:
            raise StoreFailure("connection refused")
        return await self.store.read(ranges, counted)

    async def commit(self, writes):
        return await self.store.commit(writes)


def make_flows(broken):
    """Return flows, of which those whose names are in the set `broken` go wrong."""
    attempts = []

    @flow
    async def reserve(card: str) -> str:
        await asyncio.sleep(0.02)
        return card

    @flow
    async def charge(card: str) -> str:
        attempts.append(card)
        if len(attempts) < 3:
            raise ConnectionError("the bank does not respond")
        return f"receipt for {card}"

    @flow
    async def ship(card: str) -> str:
        if "refund" in broken:
            raise ValueError(f"no such address: {HOSTILE}")
        return card

    @flow(durable=True)
    async def order(card: str) -> object:
        await flows.child(reserve)(card)
        await flows.retry(charge, delay=0.02)(card)
        return await flows.wait_for_event("approval", dict, timeout="1d")

    @flow(durable=True)
    async def refund(card: str) -> str:
        try:
            return await ship(card)
        finally:
            await reserve(card)

    @flow
    async def render(card: str) -> object:
        return (each for each in card) if "invoice" in broken else card

    return [order, refund, flow(reserve | render, name="invoice"), reserve]


@asynccontextmanager
async def running(store, broken):
    """Yield an engine with a waiting, a failed, a paused and a done job, a schedule, an entity and
    a dead letter.
    """
    broken |= {"refund", "invoice"}
    registered = make_flows(broken)
    nightly = Schedule(registered[-1], "0 2 1 1 *", name="yearly", input="all")
    async with DurableEngine(store, registered, entities=[Cart], schedules=[nightly]) as engine:
        await engine.submit("order", SECRET, id="order-1")
        await engine.send_event("order-1", "approval", SECRET)
        await engine.ref(Cart, HOSTILE).send(Add("lamp"))
        await engine.ref(Cart, HOSTILE).ask(Add(SECRET))
        for name, job_id in (
            ("refund", "refund-1"),
            ("invoice", "invoice-1"),
            ("reserve", HOSTILE),
        ):
            with suppress(ValueError, JobPaused):
                await engine.execute(name, SECRET, id=job_id)
        while not (await engine.describe("order-1")).invalid_events:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        yield engine


@asynccontextmanager
async def changed_job(store):
    """Yield a job that is paused, as a step of its flow has been replaced."""

    def deployed(name):
        @flow(durable=True)
        async def migrate() -> str:
            found = await flows.step(flow(lambda _: name, name=name), 0)
            await flows.wait_for_event("go")
            return found

        return DurableEngine(store, [migrate])

    async with deployed("old") as engine:
        await engine.submit("migrate", id="migrate-1")
        while (await engine.describe("migrate-1")).info.status in ("queued", "running"):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    async with deployed("new") as engine:
        await engine.send_event("migrate-1", "go")
        yield engine.job("migrate-1")
