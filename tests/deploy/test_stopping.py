"""When the ports of `holon serve` close, and what its clients get meanwhile."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from holon_actors import HttpClient
from tests.deploy.probing import STOPPING_FLOWS, killed_at_exit, wait_for_readiness
from tests.distributed.processes import Started
from tests.support import web
from tests.support.ports import free_ports, is_listening
from tests.support.waiting import until

SOURCE_WITH_JOB = f"""{Path(STOPPING_FLOWS).read_text()}
from holon_actors import flows

@flow(durable=True)
async def hold_in_job(path: str) -> str:
    return await flows.step(hold, path)
"""
WITH_AND_WITHOUT_PROCESSES = pytest.mark.parametrize(
    "options", [["--processes=2"], []], ids=["processes", "single"]
)


@asynccontextmanager
async def draining(marker: Path, *options: str) -> AsyncIterator[Started]:
    """Yield a server that has got SIGTERM during a call. That call must finish after the block."""
    with killed_at_exit(Started("serve", STOPPING_FLOWS, "--http=0", *options)) as server:
        async with HttpClient(server.said["http"]) as client:
            call = asyncio.create_task(client.call("/hold", str(marker), timeout=120))
            await until(marker.exists)
            server.process.terminate()
            yield server
            await asyncio.to_thread(marker.unlink)
            assert await call == "done"
        assert await asyncio.to_thread(server.process.wait) == 0


@pytest.mark.matrix
@WITH_AND_WITHOUT_PROCESSES
async def test_with_a_health_port_the_serving_port_closes_during_a_call(tmp_path, options):
    async with draining(tmp_path / "held", "--health=0", *options) as server:
        await until(lambda: not is_listening(urlsplit(server.said["http"]).port))
        assert web.get(f"{server.said['health']}/healthz")[0] == 200
        assert web.get(f"{server.said['health']}/readyz")[0] == 503


@pytest.mark.matrix("single")
@WITH_AND_WITHOUT_PROCESSES
async def test_without_a_health_port_probes_are_answered_during_a_call(tmp_path, options):
    async with draining(tmp_path / "held", *options) as server:
        await wait_for_readiness(server.said["http"], "draining")
        for _ in range(10):
            assert web.get(f"{server.said['http']}/healthz")[0] == 200


@pytest.mark.full
@WITH_AND_WITHOUT_PROCESSES
async def test_calls_are_served_during_the_delay(options):
    arguments = "--http=0", "--health=0", "--drain-delay=10min", *options
    with killed_at_exit(Started("serve", STOPPING_FLOWS, *arguments)) as server:
        server.process.terminate()
        await wait_for_readiness(server.said["health"], "draining")
        async with HttpClient(server.said["http"]) as client:
            for _ in range(10):
                assert await client.call("/process_id", again=False)


@pytest.mark.matrix
@pytest.mark.parametrize(
    "options",
    [["--processes=2"], ["--health=0"], ["--health=0", "--processes=2"], []],
    ids=["processes", "health", "both", "neither"],
)
async def test_busy_callers_lose_no_call_when_their_only_server_restarts(options):
    (port,) = free_ports(1)
    results = []

    async def call_for_ever(client: HttpClient) -> None:
        while True:
            results.append(await client.call("/process_id", timeout=120))
            await asyncio.sleep(0.005)

    async with HttpClient(f"http://127.0.0.1:{port}") as client, asyncio.TaskGroup() as tasks:
        callers = [tasks.create_task(call_for_ever(client)) for _ in range(10)]
        for _ in range(2):
            arguments = "serve", STOPPING_FLOWS, f"--http={port}", *options
            with killed_at_exit(await asyncio.to_thread(Started, *arguments)) as server:
                results.clear()
                await until(lambda: len(results) > 100)
                exit_code, _ = await asyncio.to_thread(server.end)
                assert exit_code == 0
        for caller in callers:
            caller.cancel()


@pytest.mark.full
async def test_a_reload_closes_an_idle_connection_although_the_old_process_lives_on(tmp_path):
    marker = tmp_path / "held"
    arguments = "--http=0", "--processes=1", f"--store={tmp_path}/jobs.db", "--drain-timeout=10min"
    source = tmp_path / "jobs.py"
    source.write_text(SOURCE_WITH_JOB)
    with killed_at_exit(Started("serve", str(source), *arguments)) as server:
        url = urlsplit(server.said["http"])
        reader, writer = await asyncio.open_connection(url.hostname, url.port)
        body = f'"{marker}"'
        writer.write(
            "POST /hold_in_job HTTP/1.1\r\nHost: shop\r\nPrefer: respond-async\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        assert b" 202 " in await reader.readline()
        await until(marker.exists)
        server.process.send_signal(signal.SIGHUP)
        await asyncio.wait_for(reader.read(), 60)
        writer.close()
        marker.unlink()
