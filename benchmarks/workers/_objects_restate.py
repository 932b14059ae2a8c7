"""Restate's side of the `objects-*` works. Granian serves its host."""

import asyncio
import os
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from pathlib import Path

import aiohttp

from benchmarks.workers._objects import Side
from benchmarks.workers._ports import free_ports
from benchmarks.workers._server_process import POLL_S, running

_IS_ISOLATED = "BENCHMARK_HAS_ONLY_LOOPBACK"
# The name of the server that Restate asks for its newest release leads to a closed port.
_ISOLATE = """
ip link set lo up
hosts=$(mktemp)
echo '127.0.0.1 localhost api.github.com' > "$hosts"
mount --bind "$hosts" /etc/hosts
rm "$hosts"
exec "$@"
"""
_CONFIG = """
base-dir = "{directory}"
default-num-partitions = 1
disable-telemetry = true
log-filter = "error"
node-name = "benchmark"
listen-mode = "tcp"
advertised-host = "127.0.0.1"
bind-ip = "127.0.0.1"
bind-port = {node_port}
admin.bind-address = "127.0.0.1:{admin_port}"
ingress.bind-address = "127.0.0.1:{ingress_port}"
"""
_GRANIAN = "--interface asginl --http 2 --loop uvloop --no-log --no-ws --host 127.0.0.1 --factory"


def isolate() -> None:
    """Start this program again in a network namespace that has only loopback, if need be."""
    if _IS_ISOLATED not in os.environ:
        namespaces = ["--net", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"])]
        command = ["unshare", *namespaces, "sh", "-ec", _ISOLATE, "-", *sys.orig_argv]
        os.execvpe("unshare", command, os.environ | {_IS_ISOLATED: "1", "DO_NOT_TRACK": "1"})


@asynccontextmanager
async def start_side(*, has_orders: bool) -> AsyncIterator[Side]:
    """Start Restate's server and a host, and register that. Call `isolate` first."""
    assert _IS_ISOLATED in os.environ
    node_port, admin_port, ingress_port, host_port = free_ports(4)
    granian = [sys.executable, "-m", "granian", "--port", str(host_port), *_GRANIAN.split()]
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        config = Path(directory, "config.toml")
        ports = {"node_port": node_port, "admin_port": admin_port, "ingress_port": ingress_port}
        await asyncio.to_thread(config.write_text, _CONFIG.format(directory=directory, **ports))
        stack.enter_context(running(["restate-server", "--no-logo", "--config-file", str(config)]))
        host = stack.enter_context(ExitStack())
        connector = aiohttp.TCPConnector(limit=0)
        session = aiohttp.ClientSession(connector=connector, raise_for_status=True)
        await stack.enter_async_context(session)

        def restart_host() -> None:
            host.close()
            host.enter_context(
                running([*granian, "benchmarks.workers._objects_restate_host:make_app"])
            )

        async def call(path: str, value: object, headers: dict[str, str] | None = None) -> int:
            url = f"http://127.0.0.1:{ingress_port}/restate/call/{path}"
            async with session.post(url, json=value, headers=headers) as response:
                return int(await response.read())

        async def add(key: str, amount: int, request_id: str | None = None) -> int:
            if request_id is not None:
                return await call(f"Small/{key}/add_once", amount, {"idempotency-key": request_id})
            return await call(f"{'Large' if has_orders else 'Small'}/{key}/add", amount)

        async def transfer(key: str, target: str, port: int) -> int:
            return await call(f"Small/{key}/transfer", [target, port])

        restart_host()
        await _register(session, admin_port, host_port)
        yield Side(
            add=add,
            read=lambda key: call(f"Large/{key}/read", 0),
            add_seats=lambda start, end: call("Hall/hall/add_seats", [start, end]),
            book=lambda number: call("Hall/hall/book", number),
            transfer=transfer,
            restart_host=restart_host,
        )


async def _register(session: aiohttp.ClientSession, admin_port: int, host_port: int) -> None:
    deployment = {"uri": f"http://127.0.0.1:{host_port}"}
    while True:
        with suppress(aiohttp.ClientError, OSError):
            # The server would repeat its own attempt to connect only after a long delay.
            _, writer = await asyncio.open_connection("127.0.0.1", host_port)
            writer.close()
            async with session.post(f"http://127.0.0.1:{admin_port}/deployments", json=deployment):
                return
        await asyncio.sleep(POLL_S)
