"""Run the shop with `python examples/orders/run.py`. Run `kill.py` alongside to inject crashes.

Each component is a process that is restarted when it exits. Unless you set HOLON_REDIS_URL and
HOLON_KAFKA_BOOTSTRAP, the script starts Redis and Kafka with `make services`. It places 100 orders
by default and waits for all receipts. For a longer run, pass a number: `run.py 1000`.
"""

import asyncio
import json
import os
import random
import signal
import socket
import sys
import tempfile
import time
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import islice
from pathlib import Path

from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from holon_actors.integrations.grpc import GrpcCallError, GrpcClient
from holon_actors.integrations.http import HttpClient

SHOP = Path(__file__).with_name("shop.py")
HOLON = [sys.executable, "-m", "holon_actors.cli"]
PARTS = Path(tempfile.gettempdir()) / f"holon-orders-{os.getuid()}.json"
ITEMS = ("tea", "cake")


def free_ports() -> Iterator[int]:
    """Avoid the ephemeral ports: while a server is down, any connection could take its port."""
    for port in random.sample(range(12_000, 20_000), 100):
        with suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield port


@asynccontextmanager
async def services():
    """Start Redis and Kafka, unless their addresses are set in the environment."""
    if {"HOLON_REDIS_URL", "HOLON_KAFKA_BOOTSTRAP"} <= os.environ.keys():
        yield
        return
    process = await asyncio.create_subprocess_exec("make", "services", stdout=PIPE)
    try:
        while not {"HOLON_REDIS_URL", "HOLON_KAFKA_BOOTSTRAP"} <= os.environ.keys():
            name, _, value = (await process.stdout.readline()).decode().strip().partition("=")
            os.environ[name] = value
        yield
    finally:
        process.terminate()
        await process.communicate()


async def keep_running(name: str, arguments: list[str], pids: dict[str, int]) -> None:
    """Run a component, and restart it whenever it exits."""
    while True:
        process = await asyncio.create_subprocess_exec(*HOLON, *arguments, stdout=DEVNULL)
        pids[name] = process.pid
        PARTS.with_suffix(".new").write_text(json.dumps(pids))
        PARTS.with_suffix(".new").replace(PARTS)  # kill.py may be reading it
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                process.terminate()
                await process.wait()
        print(f"{name} has ended, and starts again", flush=True)


async def place(shop: HttpClient, desk: GrpcClient, number: int) -> float:
    """Place an order, and wait for its receipt."""
    name = f"{os.getpid()}-{number}"
    wanted = {"name": name, "item": ITEMS[number % 2], "quantity": number}
    await shop.call("/order", wanted, timeout=60.0, idempotency_key=name)
    while True:
        try:
            if (total := await desk.call("receipt", name)) is not None:
                return total
        except GrpcCallError:
            pass  # the desk is restarting
        await asyncio.sleep(0.05)


async def main(count: int) -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with services(), AsyncExitStack() as stack:
        admin = AIOKafkaAdminClient(bootstrap_servers=os.environ["HOLON_KAFKA_BOOTSTRAP"])
        await admin.start()
        await admin.create_topics([NewTopic(name, 2, 1) for name in ("orders", "orders.dead")])
        await admin.close()
        http, grpc = islice(free_ports(), 2)
        billing = [
            "consume",
            f"{SHOP}:bill",
            "--topic=orders",
            "--group=billing",
            "--dlq=orders.dead",
        ]
        parts = {
            "shop": ["serve", f"{SHOP}:order", f"--http={http}"],
            "billing 1": billing,
            "billing 2": billing,
            "desk": ["serve", f"{SHOP}:receipt", f"--grpc={grpc}"],
        }
        pids: dict[str, int] = {}
        running = [asyncio.ensure_future(keep_running(*part, pids)) for part in parts.items()]
        try:
            print("the shop is open", flush=True)
            shop = await stack.enter_async_context(HttpClient(f"http://127.0.0.1:{http}"))
            desk = await stack.enter_async_context(GrpcClient(f"127.0.0.1:{grpc}"))
            began, orders = time.monotonic(), range(1, count + 1)
            room = asyncio.Semaphore(10)

            async def one(number: int) -> float:
                async with room:
                    return await place(shop, desk, number)

            totals = await asyncio.gather(*map(one, orders))
        finally:
            for part in running:
                part.cancel()
            await asyncio.gather(*running, return_exceptions=True)
            PARTS.unlink(missing_ok=True)
        right = [number * (4.0 if number % 2 else 3.5) for number in orders]
        assert totals == right
        print(f"{count} orders, {count} receipts, in {time.monotonic() - began:.1f} s")


if __name__ == "__main__":
    try:
        asyncio.run(main(int(sys.argv[1]) if len(sys.argv) > 1 else 100))
    except asyncio.CancelledError, KeyboardInterrupt:
        sys.exit("the shop has closed early")
