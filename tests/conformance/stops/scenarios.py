"""The columns of the table: what is going on when a server is stopped.

A scenario sends one order to a `Deployment`, waits for the right moment, and stops the server. The
same code runs a simulated deployment and a real one.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from holon_actors import HolonError
from holon_actors.durable import DurableEngine
from tests.conformance.stops.served import Order, work
from tests.support.waiting import until

RESULT = "the result"
LEFT = "nothing yet, as the work is left for the next server"
HELD = "nothing yet, as the work waits until the lease of the stopped server expires"

FLOW_S = 2.0
TRANSFER_S = 8.0  # longer than the fixed steps of any stop


class Column(StrEnum):
    IDLE = "idle"
    RUNNING = "running"  # The flow is running.
    SENDING = "sending"  # Its result is crossing a slow link.
    RECEIVING = "receiving"  # Its input is crossing a slow link.
    DEAD_PEER = "dead-peer"  # The flow is running, and the server's link falls silent.
    DEADLINE = "deadline"  # The flow outlasts the drain timeout.

    @property
    def work_s(self) -> float:
        """For how long there is work that a stop can finish."""
        if self in (Column.SENDING, Column.RECEIVING):
            return TRANSFER_S
        return FLOW_S if self in (Column.RUNNING, Column.DEAD_PEER) else 0.0


class Deployment:
    """A server, its peers and a caller. The server has one *link*, which a scenario may impair."""

    input_size = 900_000  # Kafka takes at most 1 MB.
    result_size = 900_000

    def __init__(self, drain_s: float, journal: str) -> None:
        self.drain_s = drain_s
        self.journal = journal
        self.has_stopped = asyncio.Event()
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self._stack.aclose()
            raise
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self._stack.aclose()

    async def enter(self, part: AbstractAsyncContextManager):
        """Start a part that stops with the deployment."""
        return await self._stack.enter_async_context(part)

    async def start(self) -> None:
        raise NotImplementedError

    async def call(self, order: dict) -> str:
        """Return the flow's result, or `LEFT` or `HELD` if the server has stopped without one."""
        raise NotImplementedError

    def slow_down_link(self, bytes_per_s: float) -> None:
        raise NotImplementedError

    async def wait_for_transfer(self, size: int) -> None:
        """Wait until a value of this size has started to cross the slow link."""
        raise NotImplementedError

    def cut_link(self) -> None:
        raise NotImplementedError

    async def add_replica(self) -> None:
        """Start a second server, if the work would move to one by itself."""

    async def stop_server(self) -> None:
        raise NotImplementedError


@dataclass(frozen=True)
class Observed:
    caller_got: str  # `RESULT`, `LEFT`, `HELD`, or the code or class of an error
    runs: int  # of the flow, on all servers together
    stop_s: float


async def play(column: Column, deployment: Deployment) -> Observed:
    """Stop the server of a running deployment in the situation of a column."""
    clock = asyncio.get_running_loop().time
    order = _make_order(column, deployment)
    assert await deployment.call(Order().to_input()) == "x"  # All links are up after this.

    large_size = max(order.result_size, len(order.padding))
    if column in (Column.SENDING, Column.RECEIVING):
        deployment.slow_down_link(large_size / TRANSFER_S)
    async with asyncio.TaskGroup() as tasks:
        calling = tasks.create_task(_describe_call(deployment, order))
        match column:
            case Column.IDLE:
                await calling
            case Column.SENDING | Column.RECEIVING:
                await deployment.wait_for_transfer(large_size)
            case _:
                await until(order.count_runs)
        if column is Column.DEAD_PEER:
            deployment.cut_link()
        await deployment.add_replica()
        started_at = clock()
        await deployment.stop_server()
        stop_s = clock() - started_at
        deployment.has_stopped.set()
    return Observed(calling.result(), order.count_runs(), stop_s)


def _make_order(column: Column, deployment: Deployment) -> Order:
    order = Order(deployment.journal)
    return {
        Column.IDLE: order,
        Column.RUNNING: replace(order, seconds=FLOW_S),
        Column.SENDING: replace(order, result_size=deployment.result_size),
        Column.RECEIVING: replace(order, padding="x" * deployment.input_size),
        Column.DEAD_PEER: replace(order, seconds=FLOW_S, result_size=deployment.result_size),
        Column.DEADLINE: replace(order, seconds=3_600),
    }[column]


async def _describe_call(deployment: Deployment, order: Order) -> str:
    try:
        result = await deployment.call(order.to_input())
    except HolonError as error:
        code = getattr(error, "code", None)
        return type(error).__name__ if code is None else code.name
    if result in (LEFT, HELD):
        return result
    assert result == "x" * order.result_size
    return RESULT


async def run_job(client: DurableEngine, order: dict, has_stopped: asyncio.Event) -> str:
    """Submit a durable job, and return what `Deployment.call` returns."""
    job = await client.submit(work, order)
    while True:
        is_last_look = has_stopped.is_set()
        status = (await client.describe(job.id)).info.status
        if status not in ("queued", "running"):
            return await job
        if is_last_look:
            return LEFT if status == "queued" else HELD
        await asyncio.sleep(0.1)
