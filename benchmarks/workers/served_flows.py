"""Flows over HTTP and gRPC, beside handlers that do the same with nothing around them.

http-call, grpc-call: requests per second of the server's processor time, from 64 connections for
HTTP and 64 calls at a time for gRPC. With the option `bare` the server is a plain one of aiohttp or
grpc.aio. The processor time leaves out what the client costs on the same machine.
"""

import asyncio
import json
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import psutil

from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from holon_actors import flow

CONNECTIONS = 64
_kept: list[object] = []
BODY = b'{"x":5,"y":3}'


@flow(isolation="inline")
def add(x: int, y: int) -> int:
    """Return the sum."""
    return x + y


async def _http_server(bare: bool) -> int:
    if not bare:
        from holon_actors.integrations.http import HttpServer

        server = HttpServer(flows=[add])
        await server.start()
        return server.port
    from aiohttp import web

    async def handle(request: web.Request) -> web.Response:
        data = await request.json()
        return web.json_response(data["x"] + data["y"])

    application = web.Application()
    application.router.add_post("/add", handle)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return int(runner.addresses[0][1])


async def _grpc_server(bare: bool) -> int:
    import grpc

    from holon_actors.integrations.grpc import GrpcServer

    if not bare:
        server = GrpcServer(flows=[add])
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
    _kept.append(plain)  # it ends with the last reference to it
    return int(port)


async def _serve_until_killed(start: Callable[[bool], Awaitable[int]], bare: bool) -> None:
    print(await start(bare), flush=True)
    await asyncio.Event().wait()


@contextmanager
def _other_process(protocol: str) -> Iterator[tuple[psutil.Process, int]]:
    """Start a server. Yields its process and its port."""
    command = [sys.executable, "-m", "benchmarks.workers.served_flows", protocol, *options()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield psutil.Process(process.pid), int(process.stdout.readline())
        finally:
            process.kill()


def _processor_s(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.user + times.system)


async def _measured(
    protocol: str, count: int, send: Callable[[int, int], Awaitable[None]]
) -> float:
    with _other_process(protocol) as (process, port):
        await send(port, warm_up_size(count))
        before = _processor_s(process)
        await send(port, count)
        return count / (_processor_s(process) - before)


async def _post(port: int, count: int) -> None:
    head = b"POST /add HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    request = head + b"Content-Length: %d\r\n\r\n%b" % (len(BODY), BODY)

    async def use_connection() -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for _ in range(count // CONNECTIONS):
            writer.write(request)
            answer = await reader.readuntil(b"\r\n\r\n")
            assert answer.startswith(b"HTTP/1.1 200")
            assert json.loads(await reader.readexactly(1)) == 8
        writer.close()

    await asyncio.gather(*(use_connection() for _ in range(CONNECTIONS)))


async def _invoke(port: int, count: int) -> None:
    import grpc

    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/holon.Flows/add")

        async def use_call() -> None:
            for _ in range(count // CONNECTIONS):
                await call(b"\x08\x05\x10\x03")  # x = 5, y = 3

        await asyncio.gather(*(use_call() for _ in range(CONNECTIONS)))


async def http(count: int) -> float:
    """Requests per second of processor time."""
    return await _measured("http", count, _post)


async def rpc(count: int) -> float:
    """Calls per second of processor time."""
    return await _measured("grpc", count, _invoke)


if __name__ == "__main__":
    if sys.argv[1] in ("http", "grpc"):
        start = _http_server if sys.argv[1] == "http" else _grpc_server
        asyncio.run(_serve_until_killed(start, "bare" in sys.argv))
    else:
        serve({"http-call": on_loop(http), "grpc-call": on_loop(rpc)})
