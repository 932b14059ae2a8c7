"""A class with a ledger on a simulated engine. Its ledger has the reference "taken" from the start.

Calls that a test makes without a wait reach their key together. The first has a commit of its own,
and the others share the next.
"""

import asyncio
import functools
import inspect
from collections import Counter
from dataclasses import dataclass, field

from holon_actors import DurableEngine, StoredActor, handler
from holon_actors.testing import Simulation

RUNS = Counter()  # Handlers count their runs here.


@dataclass
class Sale:
    reference: str


@dataclass
class Book:
    log: list[str] = field(default_factory=list)
    is_open: bool = False
    address: str | None = None


class Shop(StoredActor[Book], tables={"sales": Sale}):
    @handler
    def sell(self, reference: str) -> int:
        RUNS[reference] += 1
        self.state.log.append(reference)
        self.insert(Sale(reference))
        return len(self.state.log)

    @handler
    def note(self, text: str) -> None:
        self.state.log.append(text)

    @handler
    def read(self) -> list[str]:
        return self.state.log


class Market:
    """What a test gets."""

    def __init__(self, sim, store, engine, cls):
        self.sim = sim
        self.store = store
        self.engine = engine
        self.cls = cls
        self.ada = self.ref("ada")

    def ref(self, key):
        return self.engine.ref(self.cls, key)

    async def ask_all(self, *messages):
        """Return the replies of Ada's shop, with the class of each error."""
        asks = [
            asyncio.create_task(self.ada.ask(message, timeout=60), eager_start=True)
            for message in messages
        ]
        replies = await asyncio.gather(*asks, return_exceptions=True)
        return [type(reply) if isinstance(reply, Exception) else reply for reply in replies]

    async def read_at_rest(self, key="ada"):
        await asyncio.sleep(3)
        return await self.ref(key).ask(Shop.read(), timeout=60)

    def list_sales(self):
        rows = self.store.sql("SELECT reference FROM sales WHERE rowid > 1 ORDER BY rowid")
        return [reference for (reference,) in rows]


def with_shop(cls, *, is_loaded=True):
    """Run an async test in a simulation. Its first parameter is a `Market`."""

    def decorate(test):
        @functools.wraps(test)
        def run(*args, **kwargs):
            async def scenario(sim):
                RUNS.clear()
                store = sim.store(sql=True)
                store.sql("CREATE TABLE sales (reference text UNIQUE)")
                store.sql("INSERT INTO sales VALUES ('taken')")
                async with DurableEngine(store, entities=[cls]) as engine:
                    market = Market(sim, store, engine, cls)
                    if is_loaded:
                        await market.ask_all(Shop.read())
                    await test(market, *args, **kwargs)

            Simulation(seed=1, steps_max=10**6).run(scenario)

        signature = inspect.signature(test)
        run.__signature__ = signature.replace(parameters=[*signature.parameters.values()][1:])
        del run.__wrapped__
        return run

    return decorate
