"""The rolling restart of the manual fails no call, behind the real balancers."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import aiohttp
import pytest

from tests.deploy.probing import STOPPING_FLOWS, killed_at_exit
from tests.distributed.processes import Started
from tests.support.ports import free_ports
from tests.support.services.balancers import running_balancer
from tests.support.waiting import until

pytestmark = pytest.mark.services("balancers")

CALLERS = 10
# The ports that the manual names.
FRONT_PORT = 8000
HEALTH_PORTS = {8001: 8081, 8002: 8082}  # by serving port


class Callers:
    """They send POST requests, which no balancer repeats once it has passed them on."""

    def __init__(self) -> None:
        self.calls_by_process: Counter[int] = Counter()
        self.failures: list[str] = []
        self.is_over = False

    async def call_until_over(self, http: aiohttp.ClientSession) -> None:
        while not self.is_over:
            try:
                async with http.post("/process_id") as response:
                    self.calls_by_process[await response.json()] += 1
            except aiohttp.ClientError as error:
                self.failures.append(str(error))
            await asyncio.sleep(0.005)

    async def reach(self, server: Started) -> None:
        """Wait until the balancer sends calls to a server."""
        process_ids = server.said.get("pids", [server.process.pid])
        await until(lambda: all(self.calls_by_process[pid] > CALLERS for pid in process_ids))


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("balancer", "options"),
    [
        pytest.param("haproxy", ["--drain-delay=2s"], id="haproxy"),
        pytest.param("nginx", [], id="nginx"),
        pytest.param("nginx", ["--drain-delay=2s"], id="nginx-delay"),
        pytest.param("nginx", ["--processes=2"], id="nginx-processes"),
    ],
)
async def test_a_rolling_restart_under_load_fails_no_call(balancer, options, tmp_path: Path):
    named_ports = [FRONT_PORT, *HEALTH_PORTS, *HEALTH_PORTS.values()]
    ports = dict(zip(named_ports, free_ports(len(named_ports)), strict=True))
    callers = Callers()

    async def start(port: int) -> Started:
        addresses = f"--http={ports[port]}", f"--health={ports[HEALTH_PORTS[port]]}"
        server = await asyncio.to_thread(Started, "serve", STOPPING_FLOWS, *addresses, *options)
        return stack.enter_context(killed_at_exit(server))

    with ExitStack() as stack:
        old_servers = await asyncio.gather(*map(start, HEALTH_PORTS))
        url = stack.enter_context(running_balancer(balancer, tmp_path, ports))
        async with (
            aiohttp.ClientSession(url, raise_for_status=True) as http,
            asyncio.TaskGroup() as tasks,
        ):
            for _ in range(CALLERS):
                tasks.create_task(callers.call_until_over(http))
            for port, old_server in zip(HEALTH_PORTS, old_servers, strict=True):
                await callers.reach(old_server)
                exit_code, _ = await asyncio.to_thread(old_server.end)
                assert exit_code == 0
                await callers.reach(await start(port))
            callers.is_over = True
    assert callers.failures == []
