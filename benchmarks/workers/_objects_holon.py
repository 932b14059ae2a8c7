"""Holon's side of the `objects-*` works."""

import asyncio
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from benchmarks.workers._objects import Side
from benchmarks.workers._objects_holon_host import Hall, Large, Small
from benchmarks.workers._ports import free_ports
from benchmarks.workers._server_process import running
from holon_actors import ClusterClient
from tests.support.services.postgres import PostgresServer


@asynccontextmanager
async def start_side(*, has_orders: bool) -> AsyncIterator[Side]:
    """Start PostgreSQL and a host side by side, without waiting for the host."""
    host_address = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    # With `-m`, the classes of the host would have other names than those of the caller.
    program = [sys.executable, "-c", f"from {Small.__module__} import main; main()"]
    cls: Any = Large if has_orders else Small
    async with AsyncExitStack() as stack:
        server = PostgresServer(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(server.stop)
        store = server.url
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
        await asyncio.to_thread(server.start)
        yield Side(
            add=add,
            read=lambda key: client.ref(Large, key).ask(Large.read()),
            add_seats=lambda start, end: hall.ask(Hall.add_seats(start, end)),
            book=lambda number: hall.ask(Hall.book(number)),
            transfer=transfer,
            restart_host=restart_host,
        )
