"""How a gRPC server begins and ends, and what it needs."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import subprocess
import sys
import weakref
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from holon_actors import Engine, flow
from holon_actors.integrations.grpc import (
    GrpcCallError,
    GrpcClient,
    GrpcServer,
    GrpcServerUnreachable,
    methods,
)
from holon_actors.integrations.grpc import server as server_module
from holon_actors.serving import Code
from tests.serving.starts import Starts
from tests.support.ports import is_listening
from tests.support.waiting import until

WITHOUT_GRPC = "import sys; sys.modules['grpc'] = sys.modules['google'] = None\n"


@flow
def add(x: int, y: int) -> int:
    return x + y


class TestStarts(Starts):
    """Of a gRPC server."""

    kind = GrpcServer


async def test_run_serves_until_sigterm() -> None:
    server = GrpcServer(flows=[add])
    running = asyncio.ensure_future(server.run())
    await until(lambda: server.ready)
    async with GrpcClient(server.address) as client:
        assert await client.call("add", [1, 2]) == 3
        os.kill(os.getpid(), signal.SIGTERM)
        assert await running == 0


@pytest.mark.slow
async def test_a_server_goes_on_if_only_its_port_is_kept() -> None:
    engine = Engine()
    listeners: list[Any] = []

    async def port() -> int:
        server = GrpcServer(flows=[add], engine=engine)
        await server.start()
        listeners.append(weakref.ref(server._listener))
        return server.port

    address = f"127.0.0.1:{await port()}"
    gc.collect()
    async with GrpcClient(address) as client:
        assert await client.call("add", [1, 2]) == 3
    await listeners[0]().stop(None)
    await engine.shutdown()


async def test_a_server_ends_the_engine_that_it_has_started() -> None:
    engine = Engine()
    async with GrpcServer(flows=[add], engine=engine):
        assert engine.state == "running"
    assert engine.state == "closed"


@pytest.mark.system
def test_without_grpc_its_extra_is_named_on_construction() -> None:
    code = WITHOUT_GRPC + (
        "from holon_actors import MissingExtra\n"
        "from holon_actors.integrations.grpc import *\n"
        "for make in (lambda: GrpcServer(flows=[len]), lambda: GrpcClient('127.0.0.1:1'),\n"
        "             lambda: proto_of([len]), lambda: server_credentials('a', 'b')):\n"
        "    try:\n"
        "        make()\n"
        "    except MissingExtra as error:\n"
        "        print(error)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.count('pip install "holon-actors[grpc]"') == 4


@pytest.mark.system
def test_the_command_names_the_extra_in_one_line(tmp_path: Path) -> None:
    file = tmp_path / "flows.py"
    file.write_text("from holon_actors import flow\n\n@flow\ndef one() -> int:\n    return 1\n")
    code = WITHOUT_GRPC + "from holon_actors.cli.main import main; main()"
    for option in (["--grpc=0"], ["--proto", f"--proto-lock={tmp_path / 'holon.lock'}"]):
        command = [sys.executable, "-c", code, "serve", str(file), *option]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 1
        assert 'pip install "holon-actors[grpc]"' in done.stderr
        assert done.stderr.count("\n") == 1


async def test_a_client_serves_one_event_loop_after_another() -> None:
    async with GrpcServer(flows=[add]) as server:
        client = GrpcClient(server.address)
        for number in range(3):
            call = client.call("add", {"x": number, "y": 1})
            assert await asyncio.to_thread(asyncio.run, call) == number + 1
        assert not client._services._states


async def test_a_client_does_not_repeat_a_started_call_whose_connection_breaks() -> None:
    calls: list[int] = []
    links: list[asyncio.StreamWriter] = []

    @flow
    async def pay(amount: int) -> int:
        calls.append(amount)
        if len(calls) == 1:
            for link in links:
                link.transport.abort()
        return amount

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError), closing(writer):
            while data := await reader.read(65_536):
                writer.write(data)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection("127.0.0.1", server.port)
        links.extend((writer, requests))
        await asyncio.gather(pump(reader, requests), pump(replies, writer))

    async with (
        GrpcServer(flows=[pay], port=0) as server,
        await asyncio.start_server(forward, "127.0.0.1", 0) as proxy,
        GrpcClient(f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}") as client,
    ):
        with pytest.raises(GrpcServerUnreachable):
            await client.call("pay", 1)
        # A later call shows that a retry would have reached the server. Until gRPC has finished
        # closing the broken connection, it still puts calls on that one.
        async with asyncio.timeout(30):
            while 2 not in calls:
                with suppress(GrpcServerUnreachable):
                    assert await client.call("pay", 2) == 2
    assert calls == [1, 2]


async def test_a_draining_server_sends_its_client_to_another_and_finishes_its_call() -> None:
    started = asyncio.Event()
    released = asyncio.Event()

    async def hold() -> str:
        started.set()
        await released.wait()
        return "done"

    def create_server(name: str) -> GrpcServer:
        def who() -> str:
            return name

        return GrpcServer(flows={"who": who, "hold": hold})

    async with (
        create_server("first") as first,
        create_server("second") as second,
        GrpcClient(f"ipv4:{first.address},{second.address}") as client,
    ):
        servers = {"first": first, "second": second}
        connected = servers.pop(await client.call("who"))
        held = asyncio.ensure_future(client.call("hold"))
        await started.wait()
        drain = asyncio.ensure_future(connected.drain(600))
        await until(lambda: not is_listening(connected.port))
        name = None
        async with asyncio.timeout(30):
            while name is None:
                with suppress(GrpcCallError):  # A call may arrive before the GOAWAY.
                    name = await client.call("who")
        assert name in servers
        released.set()
        assert await held == "done"
        assert await drain == 0


async def test_a_busy_server_rejects_calls_before_it_closes_its_port(monkeypatch) -> None:
    monkeypatch.setattr(methods, "_BUSY_S", 600)
    monkeypatch.setattr(server_module, "_REJECT_S", 600)
    async with GrpcServer(flows=[add]) as server, GrpcClient(server.address) as client:
        for _ in range(10):
            assert not server._serving.is_busy
            await client.call("add", {"x": 1, "y": 2})
        await server.drain()
        with pytest.raises(GrpcCallError) as rejected:
            await client.call("add", {"x": 1, "y": 2})
        server._rejects_until = 0.0
    assert rejected.value.code is Code.DRAINING
    assert rejected.value.retry_after
