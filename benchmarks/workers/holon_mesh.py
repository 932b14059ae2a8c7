"""The service mesh: calls, and the choice of a node for each.

mesh-call: sequential calls of an async flow in another process, through a router. With the option
`ask`, asks of an actor in that process instead.
mesh-call-sync: the same with a sync flow, which runs in a thread.
mesh-pick: finding a service and choosing a node for a call, with 10,000 services on 100 nodes, in
the order of the services. Ten nodes offer each. How the calls end is reported outside of the time,
which is that of the processor.
mesh-change: one node begins and ends to offer one more of these services. With the option `few`
there are 100 services.
"""

import asyncio
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from time import perf_counter, thread_time

from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from holon_actors import Actor, ActorSystem, Request, flow, message
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.balancing import Balancer, HealthOutcome
from holon_actors.mesh.messages import Offer, Offers
from holon_actors.mesh.service_table import KnownNode, ServiceTable

SERVICES = 10_000
NODES = 100
REPLICAS = 10  # nodes that offer a service
FEW = 100
IN_FLIGHT = 100


@message(name="bench.MeshEcho")
class Echo(Request[int]):
    """A question that is answered by its number."""

    number: int


class Echoer(Actor):
    """Answers as the flow does."""

    def receive(self, message: Echo, sender: object) -> int:
        return message.number


@flow
async def echo(number: int) -> int:
    """Return the input."""
    return number


@flow
def echo_sync(number: int) -> int:
    """Return the input."""
    return number


async def _node() -> None:
    """The other process: a node, and an actor beside it. Prints where it is."""
    async with MeshNode("bench", port=0, flows=[echo, echo_sync]) as node:
        node.system.spawn(Echoer, name="echoer")
        print(node.endpoint, flush=True)
        await asyncio.Event().wait()


async def call(service: str, count: int) -> float:
    """Calls per second, or questions."""
    work = _ask if "ask" in options() else partial(_call, service)
    with other_process() as (_, endpoint):
        async with ActorSystem("bench") as system:
            return await work(system, endpoint, count)


@contextmanager
def other_process() -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Start a process with a node. Yields it, and where the node is."""
    command = [sys.executable, "-m", "benchmarks.workers.holon_mesh", "node"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process, process.stdout.readline().strip()
        finally:
            process.kill()


async def _call(service: str, system: ActorSystem, endpoint: str, count: int) -> float:
    async with Router(discovery=StaticDiscovery([endpoint]), system=system) as router:
        for size in (warm_up_size(count), count):
            started = perf_counter()
            for number in range(size):
                await router.call(service, number)
        return count / (perf_counter() - started)


async def _ask(system: ActorSystem, endpoint: str, count: int) -> float:
    peer = await system.connect(endpoint)
    echoer = system.ref(f"holon://{peer.name}@{peer.endpoint}/user/echoer")
    for size in (warm_up_size(count), count):
        started = perf_counter()
        for number in range(size):
            await echoer.ask(Echo(number), timeout=30.0)
    return count / (perf_counter() - started)


def _table(services: int) -> tuple[ServiceTable, list[str]]:
    """The nodes as a router knows them, and the names of the services, which were all called."""
    rng = random.Random(1)
    table = ServiceTable(lambda: Balancer(rng=rng))
    names = [f"service-{number}" for number in range(services)]
    for number in range(NODES):
        node = KnownNode(f"tcp://node-{number}:1")
        offers = tuple(map(Offer, names[number % REPLICAS :: REPLICAS]))
        table.apply(node, Offers("bench", f"node-{number}", True, offers, complete=True), 0.0)
        table.found(node)
    _pick_each(table, names)  # makes the balancers
    return table, names


def pick(count: int) -> float:
    """Seconds for one choice."""
    table, names = _table(SERVICES)
    rounds = max(count // SERVICES, 1)
    return sum(_pick_each(table, names) for _ in range(rounds)) / rounds / SERVICES


def change(count: int) -> float:
    """Seconds for one change of one node."""
    table, names = _table(FEW if "few" in options() else SERVICES)
    node = table.nodes["node-0"]
    others = [name for name in names if name not in node.offers]
    elapsed = 0.0
    for size in (warm_up_size(count), count):
        now = perf_counter()
        for number in range(size // 2):
            name = others[number % FEW % len(others)]
            table.apply(node, Offers("bench", "node-0", True, (Offer(name),)), now)
            table.apply(node, Offers("bench", "node-0", True, (), ((name, None),)), now)
        elapsed = perf_counter() - now
    return elapsed / count


def _pick_each(table: ServiceTable, names: list[str]) -> float:
    """Seconds of the processor for a choice for each service, with some calls in flight."""
    elapsed = 0.0
    for at in range(0, len(names), IN_FLIGHT):
        now, picks = perf_counter(), []
        began = thread_time()
        for name in names[at : at + IN_FLIGHT]:
            service = table.service(name, None, now)
            assert service is not None
            picks.append((service.balancer, service.balancer.pick(now)))
        elapsed += thread_time() - began
        for balancer, picked in picks:
            assert picked is not None
            balancer.report(picked, HealthOutcome.SUCCEEDED, now)
    return elapsed


if __name__ == "__main__":
    if sys.argv[1] == "node":
        asyncio.run(_node())
    else:
        serve(
            {
                "mesh-call": on_loop(partial(call, "echo")),
                "mesh-call-sync": on_loop(partial(call, "echo_sync")),
                "mesh-pick": pick,
                "mesh-change": change,
            }
        )
