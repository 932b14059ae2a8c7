"""Keyed actors of Holon. The voter, the two hosts and the caller each have a process."""

import asyncio
import sys

from benchmarks.workers._keyed import HOST_COUNT, KEYS, measure_asks, run_nodes
from benchmarks.workers._ports import free_ports
from benchmarks.workers._serve import on_loop, serve
from holon_actors import Actor, ActorSystem, handler

_TIMEOUT_S = 60.0
_ANY_PORT = "tcp://127.0.0.1:0"


class Meter(Actor):
    """Keeps the total of one key."""

    def __init__(self, key: str) -> None:
        self.total = 0

    @handler
    def add(self, amount: int) -> int:
        """Add to the total, and return it."""
        self.total += amount
        return self.total


async def _run_node(role: str, seed: str) -> None:
    async with ActorSystem(role, bind=seed if role == "voter" else _ANY_PORT) as system:
        if role == "host":
            await system.cluster.join(seed, timeout=_TIMEOUT_S, voter=False)
            system.cluster.host(Meter)
        print("ready", flush=True)
        await asyncio.Event().wait()


async def _ask(count: int) -> float:
    seed = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    with run_nodes("holon_keyed", [("voter", seed), *[("host", seed)] * HOST_COUNT]):
        async with ActorSystem("caller", bind=_ANY_PORT, ask_timeout=_TIMEOUT_S) as system:
            await system.cluster.join(seed, timeout=_TIMEOUT_S, voter=False)
            refs = [system.cluster.ref(Meter, key) for key in KEYS]
            return await measure_asks(refs, lambda ref, amount: ref.ask(Meter.add(amount)), count)


if __name__ == "__main__":
    if sys.argv[1] in ("voter", "host"):
        asyncio.run(_run_node(sys.argv[1], sys.argv[2]))
    else:
        serve({"keyed-ask": on_loop(_ask)})
