"""What every discovery has to do: suites that the tests of each one inherit.

Such a test offers `source`, a fixture: something that knows nodes, and that the discovery reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Protocol

import pytest

from holon_actors import flow
from holon_actors.mesh import Change, Discovery, MeshNode, NodeAddress, Router
from tests.support.waiting import until

__all__ = [
    "Announcing",
    "Changing",
    "Fixed",
    "Remote",
    "RemoteSource",
    "Source",
    "Watcher",
    "double",
    "nodes",
]

WITHIN_S = 30.0


def nodes(*ports: int) -> tuple[NodeAddress, ...]:
    return tuple(NodeAddress(f"tcp://127.0.0.1:{port}") for port in ports)


@flow
async def double(number: int) -> int:
    return 2 * number


class Source(Protocol):
    """What the discovery reads. A test has one, and makes its discoveries with it."""

    def discovery(self) -> Discovery: ...

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        """Have these nodes, and no others."""
        ...


class RemoteSource(Source, Protocol):
    """A source that may be out of reach."""

    async def fail(self) -> None:
        """Be out of reach."""
        ...

    async def recover(self) -> None:
        """Be in reach again, once the watcher has noticed that the source was not."""
        ...


class Watcher:
    """Gathers what a discovery tells."""

    def __init__(self, discovery: Discovery) -> None:
        self._changes = discovery.watch()
        self.told: list[Change] = []
        self.known: dict[str, NodeAddress] = {}

    async def next(self) -> Change:
        async with asyncio.timeout(WITHIN_S):
            change = await anext(self._changes)
        self.told.append(change)
        for url in change.removed:
            del self.known[url]
        self.known |= {node.url: node for node in change.added}
        return change

    def coming(self) -> asyncio.Task[Change]:
        """Wait for the next change beside the test: discoveries work only while waited for."""
        return asyncio.get_running_loop().create_task(self.next())

    async def knows(self, expected: Iterable[NodeAddress]) -> None:
        """Read on until these nodes are known, and no others."""
        wanted = {node.url: node for node in expected}
        while not self.told or self.known != wanted:
            await self.next()

    async def close(self) -> None:
        await self._changes.aclose()  # type: ignore[attr-defined]


@asynccontextmanager
async def watching(source: Source) -> AsyncIterator[Watcher]:
    watcher = Watcher(source.discovery())
    try:
        yield watcher
    finally:
        await watcher.close()


class Fixed:
    """For all discoveries, also those whose nodes never change."""

    async def test_the_first_change_has_all_nodes(self, source: Source) -> None:
        await source.put(nodes(7001, 7002))
        async with watching(source) as watcher:
            first = await watcher.next()
            assert set(first.added) == set(nodes(7001, 7002))
            assert not first.removed

    async def test_two_watchers_learn_the_same(self, source: Source) -> None:
        await source.put(nodes(7001, 7002))
        discovery = source.discovery()
        one, other = Watcher(discovery), Watcher(discovery)
        await asyncio.gather(one.knows(nodes(7001, 7002)), other.knows(nodes(7001, 7002)))
        await one.close()
        await other.close()

    async def test_a_cancelled_watcher_leaves_nothing_running(self, source: Source) -> None:
        await source.put(nodes(7001))
        before = asyncio.all_tasks()
        watcher = Watcher(source.discovery())
        await watcher.knows(nodes(7001))
        waiting = watcher.coming()
        for _ in range(10):
            await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        assert waiting.cancelled()
        await until(lambda: asyncio.all_tasks() <= before)


class Changing(Fixed):
    """For discoveries whose source changes."""

    async def test_there_may_be_no_nodes_at_first(self, source: Source) -> None:
        await source.put([])
        async with watching(source) as watcher:
            assert await watcher.next() == Change()
            await source.put(nodes(7001))
            assert await watcher.next() == Change(nodes(7001))

    async def test_only_what_changed_is_told(self, source: Source) -> None:
        await source.put(nodes(7001, 7002, 7003))
        async with watching(source) as watcher:
            await watcher.knows(nodes(7001, 7002, 7003))
            before = len(watcher.told)
            await source.put(nodes(7002, 7003, 7004))
            await watcher.knows(nodes(7002, 7003, 7004))
            told = watcher.told[before:]
            assert [node for change in told for node in change.added] == [*nodes(7004)]
            assert [url for change in told for url in change.removed] == [nodes(7001)[0].url]


class Remote(Changing):
    """For discoveries whose source may be out of reach."""

    async def test_a_source_out_of_reach_changes_nothing(self, source: RemoteSource) -> None:
        await source.put(nodes(7001, 7002))
        async with watching(source) as watcher:
            await watcher.knows(nodes(7001, 7002))
            coming = watcher.coming()
            await source.fail()
            await source.recover()
            await source.put(nodes(7001, 7002, 7003))
            assert await coming == Change(nodes(7003))

    async def test_a_source_that_is_out_of_reach_at_first_is_waited_for(
        self, source: RemoteSource
    ) -> None:
        await source.put(nodes(7001))
        await source.fail()
        async with watching(source) as watcher:
            first = watcher.coming()
            await source.recover()
            assert (await first).added == nodes(7001)


class Announcing:
    """For discoveries that tell others of the own node."""

    async def test_an_announced_node_is_found_until_it_is_withdrawn(self, source: Source) -> None:
        discovery, (node,) = source.discovery(), nodes(7001)
        async with watching(source) as watcher:
            await watcher.knows([])
            await discovery.announce(node, "calculator", "calculator-0")
            await watcher.knows([node])
            await discovery.withdraw(node)
            await watcher.knows([])

    async def test_replicas_are_found_with_their_settings(self, source: Source) -> None:
        """They may use one discovery, and come and go by themselves."""
        discovery, (one, other) = source.discovery(), nodes(7001, 7002)
        url = f"{other.url}?peer=calculator"  # whose key to expect
        other = replace(other, url=url, weight=2.5, priority=1, zone="b")
        async with watching(source) as watcher:
            await discovery.announce(one, "calculator", "calculator-0")
            await discovery.announce(other, "calculator", "calculator-1")
            await watcher.knows([one, other])
            await discovery.withdraw(one)
            await watcher.knows([other])
            await discovery.withdraw(other)

    async def test_a_withdrawn_node_leaves_nothing_running(self, source: Source) -> None:
        before = asyncio.all_tasks()
        discovery, (node,) = source.discovery(), nodes(7001)
        await discovery.withdraw(node)  # it was not announced
        await discovery.announce(node, "calculator", "calculator-0")
        await discovery.withdraw(node)
        await until(lambda: asyncio.all_tasks() <= before)

    @pytest.mark.usefixtures("patient_links")
    async def test_a_router_calls_a_node_that_announces_itself(self, source: Source) -> None:
        discovery = source.discovery()
        async with (
            MeshNode("calculator", port=0, discovery=discovery, flows={"double": double}),
            Router(discovery=discovery) as router,
        ):
            await until(lambda: router.describe())
            assert await router.call("double", 4) == 8
