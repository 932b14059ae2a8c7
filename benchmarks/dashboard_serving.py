"""What the dashboard costs an HTTP server, as CPU time per call of a flow that does nothing.

    python -m benchmarks.dashboard_serving

The server and its dashboard share a process: with the counting of calls turned off, with no page
open, and with the requests of an open page. The three servers get their calls in alternating
blocks, so that a change in the machine's speed affects them alike.
"""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

import aiohttp
import psutil

from holon_actors import Engine, flow
from holon_actors.integrations.http import HttpServer
from holon_actors.runtime.monitoring.engine_monitor import monitor_of
from holon_actors.viz import Dashboard

MODES = ("not counting", "no page open", "page open")
CALLS = 2_000  # in a block
CONNECTIONS = 20
BLOCKS = 40
_REQUEST = (
    b"POST /double HTTP/1.1\r\nHost: 127.0.0.1\r\n"
    b"Content-Type: application/json\r\nContent-Length: 1\r\n\r\n4"
)


@flow
async def double(number: int) -> int:
    """Return twice the number."""
    return 2 * number


async def serve(mode: str) -> None:
    """Serve until the process is ended."""
    async with (
        Engine() as engine,
        HttpServer(flows=[double], engine=engine) as server,
        Dashboard(engine.system) as dashboard,
    ):
        monitor_of(engine).calls.is_on = mode != "not counting"
        print(server.port, dashboard.address, flush=True)
        await asyncio.Event().wait()


async def call(port: int, calls: int) -> None:
    """Make calls on one connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for _ in range(calls):
        writer.write(_REQUEST)
        await reader.readuntil(b"\r\n\r\n8")
    writer.close()


async def look(address: str) -> None:
    """Make the requests of a page that shows the flows, until cancelled."""
    async with aiohttp.ClientSession(address) as session, session.get("/news") as news:
        while True:
            for route in ("facts", "flows"):
                async with session.get(f"/api/{route}") as response:
                    await response.read()
            await asyncio.sleep(2)
            news.content.read_nowait()


class Server(NamedTuple):
    """A server's process, its port, and the address of its dashboard."""

    process: psutil.Process
    port: int
    dashboard: str


@contextmanager
def started(mode: str) -> Iterator[Server]:
    """Run a server in a new process."""
    command = [sys.executable, "-m", "benchmarks.dashboard_serving", mode]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            port, address = process.stdout.readline().split()
            yield Server(psutil.Process(process.pid), int(port), address)
        finally:
            process.terminate()


async def block(server: Server) -> float:
    """Make a block of calls, and return the server's CPU seconds."""
    before = sum(server.process.cpu_times()[:2])
    await asyncio.gather(*(call(server.port, CALLS // CONNECTIONS) for _ in range(CONNECTIONS)))
    return float(sum(server.process.cpu_times()[:2]) - before)


async def measure(servers: dict[str, Server]) -> dict[str, float]:
    """Return the CPU time per call of each server, in microseconds."""
    page = asyncio.create_task(look(servers["page open"].dashboard))
    rounds = [{mode: await block(servers[mode]) for mode in MODES} for _ in range(1 + BLOCKS)]
    if page.done():
        page.result()
    page.cancel()
    await asyncio.wait([page])
    del rounds[0]  # the warm-up
    return {mode: 1e6 * sum(each[mode] for each in rounds) / (BLOCKS * CALLS) for mode in MODES}


def main() -> None:
    """Measure and print."""
    with ExitStack() as stack:
        servers = {mode: stack.enter_context(started(mode)) for mode in MODES}
        per_call_us = asyncio.run(measure(servers))
    for mode, took_us in per_call_us.items():
        print(f"{mode:<14} {took_us:7.1f} µs  {per_call_us[MODES[0]] / took_us:.2f}x")


if __name__ == "__main__":
    if sys.argv[1:]:
        asyncio.run(serve(sys.argv[1]))
    else:
        main()
