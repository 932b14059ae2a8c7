"""Remote children and pools of Holon, on hosts that are processes of this machine.

child-ask, child-ask-64, child-tell: CPU time of both processes per message. With the option
`spawn-remote` the actor is one of `spawn_remote`. pool-ask, pool-1ms: replies per second of a pool
with a worker on each of two hosts. host-killed: seconds from the kill of an actor's host to its
next reply.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from time import perf_counter
from typing import Any

import psutil

from benchmarks.workers._hosted import Worker
from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from holon_actors import ActorRef, ActorSystem, NodeUnreachable, PerNode, Remote

IN_FLIGHT = 64
_TIMEOUT_S = 60.0
_BODY = bytes(100)

Send = Callable[[ActorRef[Any], int], Awaitable[None]]


@asynccontextmanager
async def _cluster(hosts: int) -> AsyncIterator[ActorSystem]:
    async with ActorSystem("bench", bind="tcp://127.0.0.1:0") as system:
        command = [sys.executable, "-m", "benchmarks.workers.holon_hosts", "host"]
        with ExitStack() as stack:
            for _ in range(hosts):
                process = subprocess.Popen([*command, f"tcp://{system.endpoint}"])  # noqa: ASYNC220
                stack.enter_context(process)
                stack.callback(process.kill)
            async with asyncio.timeout(_TIMEOUT_S):
                while len(system.cluster.members) <= hosts:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            yield system


async def _host(seed: str) -> None:
    async with ActorSystem("host", bind="tcp://127.0.0.1:0") as system:
        await system.cluster.join(seed, timeout=_TIMEOUT_S)
        await asyncio.Event().wait()


async def _ask(ref: ActorRef[Any], count: int, *, in_flight: int, message: Any = _BODY) -> None:
    async def caller() -> None:
        for _ in range(count // in_flight):
            await ref.ask(message, _TIMEOUT_S)

    await asyncio.gather(*(caller() for _ in range(in_flight)))


async def _tell(ref: ActorRef[Any], count: int) -> None:
    for _ in range(count // IN_FLIGHT):
        for _ in range(IN_FLIGHT - 1):
            ref.tell(_BODY)
        await ref.ask(_BODY, _TIMEOUT_S)


def _cpu_s() -> float:
    own = psutil.Process()
    return sum(sum(each.cpu_times()[:2]) for each in (own, *own.children()))


async def _cpu_per_message(send: Send, count: int) -> float:
    async with _cluster(1) as system:
        if "spawn-remote" in options():
            host = next(each for each in system.cluster.members if each.name == "host")
            ref = await system.spawn_remote(str(host.address), Worker)
        else:
            ref = system.spawn(Worker, dispatcher=Remote())
        await send(ref, warm_up_size(count))
        before = _cpu_s()
        await send(ref, count)
        return (_cpu_s() - before) / count


async def _pool_rate(message: Any, count: int) -> float:
    async with _cluster(2) as system:
        pool = system.spawn_pool(Worker, size=PerNode(1), dispatcher=Remote())
        async with asyncio.timeout(_TIMEOUT_S):
            while pool.size < 2:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        await _ask(pool, warm_up_size(count), in_flight=IN_FLIGHT, message=message)
        started = perf_counter()
        await _ask(pool, count, in_flight=IN_FLIGHT, message=message)
        return count / (perf_counter() - started)


async def _host_killed(_: int) -> float:
    async with _cluster(2) as system:
        ref = system.spawn(Worker, dispatcher=Remote())
        pid = await ref.ask(None, _TIMEOUT_S)
        killed = perf_counter()
        os.kill(pid, signal.SIGKILL)
        while True:
            with suppress(NodeUnreachable):  # the ask was in flight
                assert await ref.ask(None, _TIMEOUT_S) != pid
                return perf_counter() - killed


if __name__ == "__main__":
    if sys.argv[1] == "host":
        asyncio.run(_host(sys.argv[2]))
    else:
        works = {
            "child-ask": partial(_cpu_per_message, partial(_ask, in_flight=1)),
            "child-ask-64": partial(_cpu_per_message, partial(_ask, in_flight=IN_FLIGHT)),
            "child-tell": partial(_cpu_per_message, _tell),
            "pool-ask": partial(_pool_rate, _BODY),
            "pool-1ms": partial(_pool_rate, 1),
            "host-killed": _host_killed,
        }
        serve({name: on_loop(work) for name, work in works.items()})
