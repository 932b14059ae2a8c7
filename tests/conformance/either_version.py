"""Flows, servers and clients that both 0.3.0 and this version can run."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import InitVar, dataclass
from typing import Any

from holon_actors import Coordinator, DurableEngine, MeshNode, Router, Worker, flow, flows
from holon_actors.mesh import StaticDiscovery


@flow
def purge(days: int | None = 30, *, force: bool = False) -> str:
    return repr((days, force))


@flow
def area(width: int, height: int = 1) -> str:
    return repr((width, height))


@flow
def echo(value=None, other=None):
    """Without hints, it would accept whatever an `Args` was mistaken for."""
    return repr((value, other))


@flow
def required(days: int | None) -> str:
    return repr(days)


@dataclass
class Scaled:
    size: int
    factor: InitVar[int] = 1

    def __post_init__(self, factor: int) -> None:
        self.total = self.size * factor


@flow
def size_of(scaled: Scaled) -> int:
    return scaled.size


@flow(durable=True)
async def nightly() -> str:
    submitted = await flows.submit(purge)
    await flows.wait_for_event("go")
    return submitted


FLOWS = [purge, area, echo, required]
# The flow, the input if there is one, and the result in both versions.
PLAIN = [
    (purge, [7], "(7, False)"),
    (purge, [None], "(None, False)"),
    (area, [[3, "4"]], "(3, 4)"),
    (area, [{"width": 3}], "(3, 1)"),
    (echo, [], "(None, None)"),
    (required, [], "None"),
]


@asynccontextmanager
async def servers(store: str) -> AsyncIterator[list[str]]:
    """Yield the addresses of a mesh node, a worker and a store."""
    async with (
        MeshNode("either", port=0, flows=FLOWS) as node,
        Worker(bind="tcp://127.0.0.1:0", flows=FLOWS) as worker,
        DurableEngine(store, flows=[*FLOWS, size_of, nightly]),
    ):
        yield [node.endpoint, worker.endpoint, store]


@asynccontextmanager
async def clients(
    node: str, worker: str, store: str
) -> AsyncIterator[dict[str, Callable[..., Any]]]:
    """Yield functions that take a flow and its input, and return an awaitable of the result."""
    async with (
        Router(discovery=StaticDiscovery([node])) as router,
        Coordinator(workers=[worker]) as coordinator,
        DurableEngine(store) as jobs,
    ):
        yield {
            "router": lambda f, *given: router.call(f.meta.name, *given),
            "coordinator": coordinator.execute,
            "coordinator by name": lambda f, *given: coordinator.execute(f.meta.name, *given),
            "job": jobs.execute,
        }


async def plain_results(*addresses: str) -> dict[str, list[str]]:
    async with clients(*addresses) as ways:
        return {way: [await run(f, *given) for f, given, _ in PLAIN] for way, run in ways.items()}


def _report(value: Any) -> None:
    print(json.dumps(value), flush=True)  # noqa: T201  # the test reads it


async def _serve(store: str) -> None:
    async with servers(store) as addresses:
        _report(addresses)
        await asyncio.to_thread(sys.stdin.read)


async def _call(*addresses: str) -> None:
    _report(await plain_results(*addresses))


async def _submit(store: str) -> None:
    async with DurableEngine(store) as jobs:
        for f in (purge, echo, required):
            await jobs.submit(f, id=f"{f.meta.name} by flow")
            await jobs.submit(f.meta.name, id=f"{f.meta.name} by name")


async def _start_nightly(store: str) -> None:
    async with DurableEngine(store, flows=[nightly, purge]) as jobs:
        await jobs.submit(nightly, id="nightly")
        while (await jobs.describe("nightly")).info.status != "waiting":  # noqa: ASYNC110  # no event
            await asyncio.sleep(0.01)


def main() -> None:
    programs = {"serve": _serve, "call": _call, "submit": _submit, "nightly": _start_nightly}
    asyncio.run(programs[sys.argv[1]](*sys.argv[2:]))
