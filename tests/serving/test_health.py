"""What orchestrators are told by HTTP."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from holon_transports import EndpointInUse

from holon_actors.serving import health
from holon_actors.serving.health import HealthServer
from tests.support.web import get

pytestmark = pytest.mark.system


class Server:
    """A health server, and what it is about."""

    def __init__(self, host: str = "127.0.0.1") -> None:
        self.reason: str | None = None
        self.health = HealthServer(
            0, host=host, why_not_ready=lambda: self.reason, metrics=lambda: "counts 1\n"
        )

    async def get(self, path: str) -> tuple[int, str]:
        return await asyncio.to_thread(get, self.health.url + path)


@pytest.fixture(autouse=True)
def _patient_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine does not count as a blocked event loop."""
    monkeypatch.setattr(health, "LOOP_TIMEOUT_S", 30.0)


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    started = Server()
    started.health.start()
    yield started
    started.health.close()


async def test_a_server_that_cannot_work_is_alive_and_says_why(server: Server) -> None:
    server.reason = "the broker\nis unreachable"
    assert await server.get("/readyz") == (503, "the broker is unreachable\n")
    assert await server.get("/healthz") == (200, "ok\n")


async def test_a_startup_probe_fails_until_the_server_has_started(server: Server) -> None:
    server.reason = "starting"
    assert await server.get("/healthz") == await server.get("/readyz") == (503, "starting\n")


async def test_a_server_that_drains_is_alive_and_not_ready(server: Server) -> None:
    assert await server.get("/readyz") == (200, "ok\n")
    server.reason = "draining"
    assert await server.get("/readyz") == (503, "draining\n")
    assert await server.get("/healthz") == (200, "ok\n")
    assert await server.get("/metrics?name=x") == (200, "counts 1\n")


async def test_a_server_whose_event_loop_is_blocked_is_not_alive(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as meanwhile, ThreadPoolExecutor() as threads:
        meanwhile.setattr(health, "LOOP_TIMEOUT_S", 0.05)
        asking = threads.submit(get, f"{server.health.url}/healthz")
        status, text = asking.result()  # blocks the loop until the answer has come
    assert (status, text) == (503, "the event loop has been blocked for 0.05 s\n")
    assert await server.get("/healthz") == (200, "ok\n")


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
async def test_health_may_be_told_at_an_ipv6_address() -> None:
    server = Server("::1")
    server.health.start()
    assert await server.get("/healthz") == (200, "ok\n")
    port = int(server.health.url.rpartition(":")[2])
    with pytest.raises(EndpointInUse, match=rf"http://\[::1\]:{port}"):
        HealthServer(port, host="::1", why_not_ready=str, metrics=str)
    server.health.close()


async def test_the_name_of_the_host_is_not_looked_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "getfqdn", lambda _: pytest.fail("asked the DNS"))
    Server().health._server.server_close()
