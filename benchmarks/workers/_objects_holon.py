"""Holon's side of the `objects-*` works."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from benchmarks.workers._objects import Side, report_receipt
from benchmarks.workers._ports import free_ports
from benchmarks.workers._server_process import running
from benchmarks.workers.durable_steps import new_store
from benchmarks.workers.holon_stored import Adding, Count, CountWithOrder
from holon_actors import ActorSystem, ClusterClient, StoredActor, StoredDict, handler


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


@asynccontextmanager
async def start_side(*, has_orders: bool) -> AsyncIterator[Side]:
    """Start PostgreSQL and a host, without waiting for the host."""
    host_address = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    program = [sys.executable, "-m", "benchmarks.workers.virtual_objects", "node"]
    cls: Any = Large if has_orders else Small
    async with AsyncExitStack() as stack:
        store = stack.enter_context(new_store("postgres"))
        host = stack.enter_context(ExitStack())
        client = await stack.enter_async_context(ClusterClient(store=store))

        def restart_host() -> None:
            host.close()
            host.enter_context(running([*program, host_address, store]))

        def add(key: str, amount: int, request_id: str | None = None) -> Awaitable[Any]:
            return client.ref(cls, key).ask(cls.add(amount), id=request_id)

        def transfer(key: str, target: str, port: int) -> Awaitable[int]:
            return client.ref(Small, key).ask(Small.transfer(target, port))

        hall = client.ref(Hall, "hall")
        restart_host()
        yield Side(
            add=add,
            read=lambda key: client.ref(Large, key).ask(Large.read()),
            add_seats=lambda start, end: hall.ask(Hall.add_seats(start, end)),
            book=lambda number: hall.ask(Hall.book(number)),
            transfer=transfer,
            restart_host=restart_host,
        )


async def run_node(bind: str, store: str) -> None:
    """Run the host."""
    async with ActorSystem("host", bind=bind) as system:
        for cls in (Small, Large, Hall):
            system.cluster.host(cls, store=store)
        await asyncio.Event().wait()
