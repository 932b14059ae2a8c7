"""Flows over HTTP and gRPC, beside web frameworks and bare handlers that do the same.

Each value is the CPU time of all the server's processes per call, with 64 calls in flight. CPU time
leaves out what the client costs on the same machine. Every answer is checked.

Without options the server is `holon serve`. The options name a peer: `fastapi` or `litestar`,
followed by `uvicorn` or `granian`; or `aiohttp` or `grpc`, which `uvloop` may follow.
"""

import asyncio
import json
import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from benchmarks.workers._serve import options, serve, warm_up_size
from benchmarks.workers._served_data import ORDER, PAGE, PAIR, SUM
from benchmarks.workers._server_process import Server, ServerFailed, started

IN_FLIGHT = 64
FLOWS = Path(__file__).with_name("_served_holon.py")
GRPC_PAIR = b"\x08\x05\x10\x03"  # x = 5, y = 3
GRPC_SUM = b"\x08\x08"  # result = 8
ASGI_SERVERS = {
    "uvicorn": ("--http", "httptools", "--no-access-log"),
    "granian": ("--interface", "asgi", "--no-access-log"),
}
_CONTENT_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)

Call = Callable[[], Awaitable[None]]
Client = Callable[[int], AbstractAsyncContextManager[list[Call]]]


def holon_command(flows: Path, protocol: str) -> list[str]:
    """The command that serves a file of flows on a free port."""
    script = "from holon_actors.cli.main import main; main()"
    return [sys.executable, "-c", script, "serve", str(flows), f"--{protocol}", "0"]


def server_command(protocol: str, peer: Sequence[str]) -> list[str]:
    """The command that starts Holon, or the peer that the options name, on a free port."""
    if not peer:
        return holon_command(FLOWS, protocol)
    if peer[0] in ("aiohttp", "grpc"):
        return [sys.executable, "-m", "benchmarks.workers._served_bare", *peer]
    framework, server = peer[:2]
    return [
        *(sys.executable, "-m", server, *ASGI_SERVERS[server]),
        *("--host", "127.0.0.1", "--port", "0", "--loop", "uvloop", "--log-level", "warning"),
        *("--factory", f"benchmarks.workers._served_asgi:{framework}"),
    ]


@asynccontextmanager
async def http_client(
    path: str, data: object, expected: object, port: int
) -> AsyncIterator[list[Call]]:
    """One call per open connection. It raises `ServerFailed` if the answer is wrong."""
    body = json.dumps(data)
    head = f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()
    correct: set[bytes] = set()  # parsing each copy would make the client slower than the server

    async def call(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(request)
        headers = await reader.readuntil(b"\r\n\r\n")
        length = _CONTENT_LENGTH.search(headers)
        if length is None or not headers.startswith(b"HTTP/1.1 200"):
            raise ServerFailed(f"wrong answer: {headers!r}")
        answer = await reader.readexactly(int(length[1]))
        if answer not in correct and json.loads(answer) != expected:
            raise ServerFailed(f"wrong answer: {answer[:200]!r}")
        correct.add(answer)

    async with AsyncExitStack() as stack:
        calls: list[Call] = []
        for _ in range(IN_FLIGHT):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            stack.callback(writer.close)
            calls.append(partial(call, reader, writer))
        yield calls


@asynccontextmanager
async def grpc_client(method: str, port: int) -> AsyncIterator[list[Call]]:
    """Calls that share one channel. Each raises `ServerFailed` if the answer is wrong."""
    import grpc

    async with grpc.aio.insecure_channel(
        f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]
    ) as channel:
        invoke = channel.unary_unary(f"/holon.Flows/{method}")

        async def call() -> None:
            answer = await invoke(GRPC_PAIR)
            if answer != GRPC_SUM:
                raise ServerFailed(f"wrong answer: {answer!r}")

        yield [call] * IN_FLIGHT


async def _send(calls: list[Call], count: int) -> None:
    async def repeat(call: Call, remaining: Iterator[int]) -> None:
        for _ in remaining:
            await call()

    remaining = iter(range(count))
    await asyncio.gather(*(repeat(call, remaining) for call in calls))


async def cpu_per_call(server: Server, client: Client, count: int) -> float:
    """Seconds of a running server's CPU time per call, after a warm-up."""
    async with client(server.port) as calls:
        await _send(calls, max(warm_up_size(count), IN_FLIGHT))
        before = server.cpu_s()
        await _send(calls, count)
        return (server.cpu_s() - before) / count


def measured(protocol: str, client: Client, count: int) -> float:
    """Seconds of the server's CPU time per call."""
    with started(server_command(protocol, options())) as server:
        return asyncio.run(cpu_per_call(server, client, count))


def _http(path: str, data: object, expected: object) -> Callable[[int], float]:
    return partial(measured, "http", partial(http_client, path, data, expected))


def _grpc(method: str) -> Callable[[int], float]:
    return partial(measured, "grpc", partial(grpc_client, method))


if __name__ == "__main__":
    serve(
        {
            "http-call-async": _http("/add_async", PAIR, SUM),
            "http-order-async": _http("/echo_async", ORDER, ORDER),
            "http-call": _http("/add", PAIR, SUM),
            "http-order": _http("/echo", ORDER, ORDER),
            "http-models": _http("/orders", PAIR, PAGE),
            "grpc-call-async": _grpc("add_async"),
            "grpc-call": _grpc("add"),
        }
    )
