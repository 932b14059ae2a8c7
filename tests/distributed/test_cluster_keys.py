"""Clusters whose nodes have keys."""

from __future__ import annotations

import socket
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from holon_transports.security import Curve

from holon_actors import flow
from holon_actors.distributed import (
    Consensus,
    Coordinator,
    CoordinatorClient,
    CoordinatorUnreachable,
    Worker,
)
from tests.actors.remote.test_keys import Site


@flow
def double(x: int) -> int:
    return 2 * x


def security(site: Site) -> Curve:
    return Curve(key=site.files.secret_path, authorized=site.known)


def free_endpoints(count: int) -> list[str]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    endpoints = [f"tcp://127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    for each in sockets:
        each.close()
    return endpoints


async def test_coordinators_workers_and_clients_know_each_other_by_their_keys(
    tmp_path: Path,
) -> None:
    coordinator, worker, client, stranger = (
        Site(tmp_path, name) for name in ("coordinator", "worker", "client", "stranger")
    )
    for site in (coordinator, worker, client):
        coordinator.learn(site)
    for site in (worker, client, stranger):
        site.learn(coordinator)
    members = free_endpoints(3)
    async with AsyncExitStack() as stack:
        for number, bind in enumerate(members):
            consensus = Consensus(members=members, data_dir=tmp_path / f"{number}")
            await stack.enter_async_context(
                Coordinator(bind=bind, consensus=consensus, security=security(coordinator))
            )
        await stack.enter_async_context(
            Worker(join=members, flows=[double], security=security(worker))
        )
        async with CoordinatorClient(members, security=security(client)) as known:
            assert await (await known.submit(double, 4)) == 8
        async with CoordinatorClient(members, security=security(stranger), name="stranger") as no:
            with pytest.raises(CoordinatorUnreachable, match="not authorised"):
                await no.wait_reachable(0.5)
