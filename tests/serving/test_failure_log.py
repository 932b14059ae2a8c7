"""A failed call is logged once, where it ran."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.messages import CallFlow
from tests.support.waiting import until

pytestmark = pytest.mark.system

FAILURES = (ZeroDivisionError, HttpCallError, GrpcCallError)


@flow
async def invert(x: int) -> float:
    return 1 / x


@flow
async def inverses(x: int) -> AsyncIterator[float]:
    yield 1.0
    yield 1 / x


@flow(durable=True)
async def job(x: int) -> float:
    return 1 / x


@asynccontextmanager
async def client_of(protocol: str, **options: Any) -> AsyncIterator[Any]:
    if protocol == "http":
        async with HttpServer(**options) as web, HttpClient(web.address) as client:
            yield client
    elif protocol == "grpc":
        async with GrpcServer(**options) as server, GrpcClient(server.address) as stub:
            yield stub
    else:
        async with (
            MeshNode("math", port=0, heartbeat=30, **options) as node,
            Router(discovery=StaticDiscovery([node.endpoint]), heartbeat=30) as router,
        ):
            yield router


def errors_in(caplog: pytest.LogCaptureFixture) -> list[str]:
    errors = (each for each in caplog.records if each.levelno >= logging.ERROR)
    return [f"{each.name}: {each.getMessage().partition(' (')[0]}" for each in errors]


@pytest.mark.parametrize("protocol", ["http", "grpc", "mesh"])
async def test_each_failed_run_is_logged_once_and_a_stored_failure_not_again(
    protocol: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with client_of(protocol, flows=[invert, inverses]) as client:
        for key in (None, "k", "k"):
            with pytest.raises(FAILURES):
                await client.call("invert", 0, idempotency_key=key)
        with pytest.raises(FAILURES):
            _ = [item async for item in client.stream("inverses", 0)]
    names = ("invert", "invert", "inverses")
    assert errors_in(caplog) == [f"holon_actors: flow {name!r} failed" for name in names]


@pytest.mark.parametrize("protocol", ["http", "grpc", "mesh"])
async def test_a_failed_job_is_logged_only_as_a_job(
    protocol: str, caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    async with client_of(protocol, flows=[job], store=tmp_path / "jobs.db") as client:
        with pytest.raises(FAILURES):
            await client.call("job", 0)
        await until(lambda: errors_in(caplog))
    (error,) = errors_in(caplog)
    assert error.startswith("holon_actors.durable: job ")


async def test_a_forwarding_node_does_not_log_the_failure(caplog: pytest.LogCaptureFixture) -> None:
    async with (
        MeshNode("math", port=0, heartbeat=30, flows=[invert]) as back,
        MeshNode("edge", port=0, heartbeat=30, discovery=StaticDiscovery([back.endpoint])) as edge,
    ):
        assert edge._actor is not None
        answered = await edge._actor.ref.ask(CallFlow(1, "invert", 0, route=True), timeout=30)
    assert answered.code == "failed"
    assert errors_in(caplog) == ["holon_actors: flow 'invert' failed"]
