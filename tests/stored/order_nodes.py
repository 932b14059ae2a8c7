"""The program of a node, for the previous release and for this one: hosts of orders, and a caller.

Only the previous release hosts the couriers, and only its hosts run jobs. So what this version
leaves in the store has to wait for a rollback.
"""

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import holon_actors
from holon_actors import Actor, DurableEngine, StoredActor, flow, handler
from holon_actors.durable import JobUpdate
from tests.actors.keyed.processes import run_node
from tests.support.last_release import THIS_VERSION

IS_OLD_RELEASE = Path(holon_actors.__file__).parents[1] != THIS_VERSION.folder


@flow
async def bill(number: int) -> int:
    return number


@dataclass
class Numbers:
    numbers: list[int] = field(default_factory=list)


class Recipient(StoredActor[Numbers]):
    @handler
    def take(self, number: int) -> None:
        self.state.numbers.append(number)

    @handler
    def read(self) -> list[int]:
        return self.state.numbers


class Warehouse(Recipient):
    pass


class Courier(Recipient):
    pass


@dataclass
class Progress:
    placed: list[int] = field(default_factory=list)
    billed: list[int] = field(default_factory=list)
    visits: int = 0


class Order(StoredActor[Progress]):
    @handler
    def place(self, number: int) -> int:
        self.state.placed.append(number)
        self.send(Warehouse.ref(self.key), Warehouse.take(number))
        self.send(Courier.ref(self.key), Courier.take(number))
        self.submit(bill, number, notify=True)
        self.emit(f"placed {number}")
        return len(self.state.placed)

    @handler
    def visit(self) -> str:
        self.state.visits += 1
        return self.system.name

    @handler
    def read(self) -> Progress:
        return self.state

    def receive(self, message, sender):
        if not isinstance(message, JobUpdate):
            return super().receive(message, sender)
        self.state.billed.append(message.result)
        return None


class Visitor(Actor):
    """Calls the order with its own key, and returns the name of that order's host."""

    def __init__(self, key):
        self.order = self.system.cluster.ref(Order, key)

    @handler
    async def visit(self) -> str:
        return await self.ask(self.order, Order.visit(), 90)


@asynccontextmanager
async def hosting_orders(system, directory):
    if system.name.startswith("voter"):
        system.cluster.host(Visitor)
        yield
        return
    store = f"{directory}/orders.db"
    system.cluster.host(Order, store=store)
    system.cluster.host(Warehouse, store=store)
    if IS_OLD_RELEASE:
        system.cluster.host(Courier, store=store)
        async with DurableEngine(store, flows=[bill]):
            yield
    else:
        yield


def main():
    asyncio.run(run_node(*json.loads(sys.argv[1]), hosting=hosting_orders))
