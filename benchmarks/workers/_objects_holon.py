"""Holon's side of the `objects-*` works."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from typing import Any

from benchmarks.workers._objects import Side, report_receipt
from benchmarks.workers._ports import free_ports
from benchmarks.workers._server_process import running
from benchmarks.workers.durable_steps import new_store
from benchmarks.workers.holon_stored import Adding, Count, CountWithOrder
from holon_actors import ActorSystem, ClusterClient, StoredActor, handler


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

        restart_host()
        yield Side(add, transfer, restart_host)


async def run_node(bind: str, store: str) -> None:
    """Run the host."""
    async with ActorSystem("host", bind=bind) as system:
        system.cluster.host(Small, store=store)
        system.cluster.host(Large, store=store)
        await asyncio.Event().wait()
