"""Links that were dialled while a name led to another node. A forwarder stands for the name."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from holon_actors import ActorSystem, LinkDown
from holon_actors.distributed.peer_link import PeerLink
from tests.actors.kit import PATIENT, Heard
from tests.actors.remote.kit import Account, Listener
from tests.support.forwarder import Forwarder
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Site:
    """Three nodes of one name, and a forwarder."""

    def __init__(self, name: Forwarder, *nodes: ActorSystem) -> None:
        self.name = name
        self.here, self.wrong, self.right = nodes
        self.downs = Heard(self.here, LinkDown)

    def lead_to(self, node: ActorSystem) -> None:
        self.name.target = f"tcp://{node.endpoint}"

    async def reached(self) -> str:
        return (await self.here.connect(self.name.url)).endpoint

    async def check(self) -> None:
        """Have the checks made now that are due within an hour."""
        checks = self.here._remote.address_checks
        for check in checks._checks.values():
            check.checked_at -= 3_600
        checks.tick(self.here.clock())
        await until(lambda: not any(check.channel for check in checks._checks.values()))


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    async with contextlib.AsyncExitStack() as stack:
        name = await stack.enter_async_context(Forwarder())
        nodes = [
            ActorSystem("node", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) for _ in range(3)
        ]
        yield Site(name, *[await stack.enter_async_context(node) for node in nodes])


async def test_a_link_to_the_node_itself_ends_when_the_name_leads_elsewhere(site: Site) -> None:
    site.lead_to(site.here)
    assert await site.reached() == site.here.endpoint
    await site.check()
    assert site.downs == []  # a second name of this node
    site.lead_to(site.right)
    await site.check()
    assert await site.reached() == site.right.endpoint


async def test_a_second_link_to_one_node_ends_when_its_name_leads_elsewhere(site: Site) -> None:
    await site.here.connect(f"tcp://{site.wrong.endpoint}")
    site.lead_to(site.wrong)
    await site.reached()
    site.lead_to(site.right)
    await site.check()
    assert await site.reached() == site.right.endpoint
    assert len(site.downs) == 1


@pytest.mark.parametrize("also_directly", [False, True])
async def test_a_link_through_a_load_balancer_stays(site: Site, also_directly: bool) -> None:
    for node in (site.wrong, site.right) if also_directly else ():
        await site.here.connect(f"tcp://{node.endpoint}")
    site.lead_to(site.wrong)
    await site.reached()
    site.lead_to(site.right)
    await site.check()
    assert site.downs == []


async def test_a_peer_link_leaves_a_node_that_lacks_its_actor(site: Site) -> None:
    class Parent(Listener):
        def started(self) -> None:
            self.spawn(PeerLink, site.name.url, "ada")

    seen: list[Any] = []
    site.right.spawn(Account, name="ada")
    site.lead_to(site.wrong)
    site.here.spawn(Parent, seen)
    await until(lambda: len(seen) >= 2)
    site.lead_to(site.right)
    await site.check()
    assert await site.reached() == site.right.endpoint
