"""Clusters whose nodes have keys."""

from __future__ import annotations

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
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.system


@flow
def double(x: int) -> int:
    return 2 * x


def security(site: Site) -> Curve:
    return Curve(key=site.files.secret_path, authorized=site.known)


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
    members = [f"tcp://127.0.0.1:{port}" for port in free_ports(3)]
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
            await until(lambda: "not authori" in str(no._contact.unreachable), 30.0)
            with pytest.raises(CoordinatorUnreachable, match="not authori"):
                await no.wait_reachable(0.0)
