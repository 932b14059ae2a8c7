"""An actor of xoscar for each key, in two pools. The caller picks the pool by the key's hash."""

import asyncio
import sys
import zlib
from typing import Any

import xoscar

from benchmarks.workers._keyed import HOST_COUNT, KEYS, call_concurrently, measure_asks, run_nodes
from benchmarks.workers._ports import free_ports
from benchmarks.workers._serve import on_loop, serve


class Meter(xoscar.Actor):  # type: ignore[misc]
    """Keeps the total of one key."""

    total = 0

    def add(self, amount: int) -> int:
        """Add to the total, and return it."""
        self.total += amount
        return self.total


async def _run_host(address: str) -> None:
    pool = await xoscar.create_actor_pool(address, n_process=0)
    print("ready", flush=True)
    await pool.join()


async def _ask(count: int) -> float:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(HOST_COUNT)]

    async def create_meter(number: int) -> Any:
        key = KEYS[number]
        address = addresses[zlib.crc32(key.encode()) % HOST_COUNT]
        return await xoscar.create_actor(Meter, address=address, uid=key)

    with run_nodes("xoscar_keyed", [("host", address) for address in addresses]):
        refs = await call_concurrently(create_meter, len(KEYS))
        return await measure_asks(refs, lambda ref, amount: ref.add(amount), count)


if __name__ == "__main__":
    if sys.argv[1] == "host":
        asyncio.run(_run_host(sys.argv[2]))
    else:
        serve({"keyed-ask": on_loop(_ask)})
