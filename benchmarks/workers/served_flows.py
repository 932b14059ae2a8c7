"""Flows over HTTP and gRPC, beside handlers that do the same with nothing around them.

Each value is calls per second of the server's CPU time, with 64 calls in flight. CPU time leaves
out what the client costs on the same machine.

http-call, grpc-call: a sync flow adds two integers.
http-models: a sync flow returns a list of 100 pydantic models.

Holon has its defaults, so the flow runs in a thread. The option `inline` runs it on the event loop.
With `bare` the server is plain aiohttp or grpc.aio.
"""

import asyncio
import json
import re
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import psutil
from pydantic import BaseModel, TypeAdapter

from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from holon_actors import flow

CONNECTIONS = 64
MODELS = 100
_CONTENT_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)
_kept: list[object] = []


class Order(BaseModel):
    """A row of a typical list endpoint."""

    id: int
    customer: str
    item: str
    quantity: int
    price: float
    paid: bool
    tags: list[str]
    note: str | None = None


ORDERS = [
    Order(id=n, customer="Ada", item="tea", quantity=2, price=3.5, paid=True, tags=["new", "gift"])
    for n in range(MODELS)
]


def add(x: int, y: int) -> int:
    """Return the sum."""
    return x + y


def orders(offset: int, limit: int) -> list[Order]:
    """Return one page of orders."""
    return ORDERS[offset : offset + limit]


def _flows() -> list[Any]:
    settings: dict[str, Any] = {"isolation": "inline"} if "inline" in options() else {}
    return [flow(function, **settings) for function in (add, orders)]


async def _http_server(bare: bool) -> int:
    if not bare:
        from holon_actors.integrations.http import HttpServer

        server = HttpServer(flows=_flows())
        await server.start()
        return server.port
    from aiohttp import web

    to_json = TypeAdapter(list[Order]).dump_json

    async def handle_add(request: web.Request) -> web.Response:
        return web.json_response(add(**await request.json()))

    async def handle_orders(request: web.Request) -> web.Response:
        return web.json_response(body=to_json(orders(**await request.json())))

    application = web.Application()
    application.router.add_post("/add", handle_add)
    application.router.add_post("/orders", handle_orders)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return int(runner.addresses[0][1])


async def _grpc_server(bare: bool) -> int:
    import grpc

    from holon_actors.integrations.grpc import GrpcServer

    if not bare:
        server = GrpcServer(flows=_flows())
        await server.start()
        return server.port

    async def handle(request: bytes, _: object) -> bytes:
        return request

    plain = grpc.aio.server()
    method = grpc.unary_unary_rpc_method_handler(handle)
    plain.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("holon.Flows", {"add": method}),)
    )
    port = plain.add_insecure_port("127.0.0.1:0")
    await plain.start()
    _kept.append(plain)  # it stops when its last reference is dropped
    return int(port)


async def _serve_until_killed(start: Callable[[bool], Awaitable[int]], _size: int) -> float:
    print(await start("bare" in options()), flush=True)
    return await asyncio.Future[float]()


@contextmanager
def _other_process(protocol: str) -> Iterator[tuple[psutil.Process, int]]:
    """Start a server. Yields its process and its port."""
    module = "benchmarks.workers.served_flows"
    command = [sys.executable, "-m", module, f"{protocol}-server", "0", *options()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield psutil.Process(process.pid), int(process.stdout.readline())
        finally:
            process.kill()


def _cpu_s(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.user + times.system)


async def measured(protocol: str, send: Callable[[int, int], Awaitable[None]], count: int) -> float:
    """Calls per second of the server's CPU time."""
    with _other_process(protocol) as (process, port):
        await send(port, warm_up_size(count))
        before = _cpu_s(process)
        await send(port, count)
        return count / (_cpu_s(process) - before)


async def _post(path: str, data: object, expected: object, port: int, count: int) -> None:
    body = json.dumps(data)
    head = f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()
    calls = iter(range(count))

    async def use_connection() -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for _ in calls:
            writer.write(request)
            headers = await reader.readuntil(b"\r\n\r\n")
            length = _CONTENT_LENGTH.search(headers)
            assert length is not None, headers
            assert json.loads(await reader.readexactly(int(length[1]))) == expected, headers
        writer.close()

    await asyncio.gather(*(use_connection() for _ in range(CONNECTIONS)))


async def _invoke(port: int, count: int) -> None:
    import grpc

    calls = iter(range(count))
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/holon.Flows/add")

        async def use_call() -> None:
            for _ in calls:
                await call(b"\x08\x05\x10\x03")  # x = 5, y = 3

        await asyncio.gather(*(use_call() for _ in range(CONNECTIONS)))


if __name__ == "__main__":
    post_add = partial(_post, "/add", {"x": 5, "y": 3}, 8)
    page = [order.model_dump() for order in ORDERS]
    post_orders = partial(_post, "/orders", {"offset": 0, "limit": MODELS}, page)
    serve(
        {
            "http-call": on_loop(partial(measured, "http", post_add)),
            "http-models": on_loop(partial(measured, "http", post_orders)),
            "grpc-call": on_loop(partial(measured, "grpc", _invoke)),
            "http-server": on_loop(partial(_serve_until_killed, _http_server)),
            "grpc-server": on_loop(partial(_serve_until_killed, _grpc_server)),
        }
    )
