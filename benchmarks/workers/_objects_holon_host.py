"""Holon's host in the `objects-*` works. It imports nothing that only the caller needs."""

import asyncio
import sys
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from benchmarks.workers._objects import report_receipt
from benchmarks.workers._orders import Order, new_order
from holon_actors import ActorSystem, StoredActor, StoredDict, handler


@dataclass
class Count:
    """The small state."""

    total: int = 0


@dataclass
class CountWithOrder:
    """The state of 2 kB."""

    total: int = 0
    order: Order = field(default_factory=partial(new_order, 0))


class Adding:
    """The one handler of all contenders."""

    state: Any

    @handler
    def add(self, amount: int) -> int:
        """Add to the total, and return it."""
        self.state.total += amount
        return int(self.state.total)


class Small(Adding, StoredActor[Count], name="Small"):
    """A key with one integer."""

    @handler
    def transfer(self, target: str, port: int) -> int:
        """Move 1 to another key."""
        self.state.total -= 1
        self.send(Small.ref(target), Small.take(port))
        return int(self.state.total)

    @handler
    def take(self, port: int) -> None:
        """Receive a transfer."""
        self.state.total += 1
        report_receipt(self.key, port)


class Large(Adding, StoredActor[CountWithOrder], name="Large"):
    """A key that also has an order."""

    @handler
    def read(self) -> int:
        """Return the total."""
        return int(self.state.total)


@dataclass(frozen=True)
class Seat:
    """One entry of many."""

    owner: str = ""
    bookings: int = 0


@dataclass
class Plan:
    """The state of a hall."""

    seats: StoredDict[str, Seat] = field(default_factory=StoredDict)


class Hall(StoredActor[Plan]):
    """A key with many entries."""

    @handler
    def add_seats(self, start: int, end: int) -> int:
        """Add free seats."""
        self.state.seats.update((f"seat-{number}", Seat()) for number in range(start, end))
        return end

    @handler
    def book(self, number: int) -> int:
        """Change one seat."""
        name = f"seat-{number}"
        bookings = self.state.seats[name].bookings + 1
        self.state.seats[name] = Seat(f"user-{number}", bookings)
        return bookings


async def _run_node(bind: str, store: str) -> None:
    async with ActorSystem("host", bind=bind) as system:
        for cls in (Small, Large, Hall):
            system.cluster.host(cls, store=store)
        await asyncio.Event().wait()


def main() -> None:
    """Run the host, at the address and on the store of the command line."""
    asyncio.run(_run_node(*sys.argv[1:]))
