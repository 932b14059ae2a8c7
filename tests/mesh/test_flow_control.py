"""Calls and streams wait for a full link and a slow reader, and lose nothing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

import numpy as np
import pytest

from holon_actors import CodecError, DeadLetter, LinkSettings, flow
from holon_actors.mesh import CallTimeout, MeshNode, Router, StaticDiscovery, streams
from holon_actors.mesh.messages import Answered
from holon_actors.testing import Simulation
from tests.actors.kit import Heard
from tests.mesh.scripted import run

SMALL = LinkSettings(buffer_messages=20, buffer_bytes=50_000, packet_bytes=4_096)
SIZE = 40_000


class Mesh:
    """A node and a router with small links, and what the node's flows have done."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.node = sim.node("node", links=SMALL)
        self.client = sim.node("client", links=SMALL)
        self.router = Router(discovery=StaticDiscovery(["sim://node"]), system=self.client)
        self.started = 0  # calls, or items

    def flows(self) -> dict[str, Any]:
        @flow(idempotent=False)
        async def echo(value: Any) -> Any:
            self.started += 1
            return value

        @flow
        async def make(size: int) -> bytes:
            self.started += 1
            return bytes(size)

        @flow
        async def pieces(sizes: list[int]) -> AsyncIterator[Any]:
            for size in sizes:
                self.started += 1
                yield bytes(size) if size >= 0 else object()

        @flow
        async def refilled() -> AsyncIterator[Any]:
            array = np.zeros(SIZE, "u1")
            for number in range(5):
                array[:] = number
                yield array

        return {"echo": echo, "make": make, "pieces": pieces, "refilled": refilled}

    def pieces(self, sizes: list[int], **options: Any) -> Any:
        return self.router.stream("pieces", sizes, **options)


def _run(scenario: Callable[[Mesh], Awaitable[None]]) -> None:
    async def main(sim: Simulation) -> None:
        mesh = Mesh(sim)
        await MeshNode("node", system=mesh.node, flows=mesh.flows()).start()
        async with mesh.router:
            await scenario(mesh)

    Simulation(1).run(main)


@pytest.fixture(autouse=True)
def small_streams(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "_AHEAD_BYTES", 4 * SIZE)


def test_many_large_calls_at_once_each_run_once_and_return() -> None:
    async def scenario(mesh: Mesh) -> None:
        values = [bytes([number]) * SIZE for number in range(60)]
        assert await asyncio.gather(*(mesh.router.call("echo", v) for v in values)) == values
        assert mesh.started == 60
        results = await asyncio.gather(*(mesh.router.call("make", SIZE) for _ in range(60)))
        assert results == [bytes(SIZE)] * 60

    _run(scenario)


def test_calls_wait_for_a_full_link_within_their_timeout_and_are_not_sent_later() -> None:
    async def scenario(mesh: Mesh) -> None:
        mesh.sim.busy("node", 10.0)
        began = mesh.client.clock()
        calls = (mesh.router.call("echo", bytes(SIZE), timeout=3) for _ in range(20))
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert {type(error) for error in errors} == {CallTimeout}
        assert mesh.client.clock() - began < 3.1
        await asyncio.sleep(10)
        assert mesh.started <= 2

    _run(scenario)


def test_a_call_that_waited_for_a_link_that_is_lost_goes_on_though_it_must_run_once() -> None:
    async def scenario(mesh: Mesh) -> None:
        mesh.sim.network.isolate("node")
        calls = (mesh.router.call("echo", bytes(2 * SIZE)) for _ in range(3))
        outcomes = asyncio.gather(*calls, return_exceptions=True)
        await asyncio.sleep(2.5)
        mesh.sim.network.heal()
        kinds = sorted(type(outcome).__name__ for outcome in await outcomes)
        assert kinds == ["OutcomeUnknown", "bytes", "bytes"]

    _run(scenario)


def test_a_node_starts_no_call_while_earlier_results_fill_the_link() -> None:
    async def scenario(mesh: Mesh) -> None:
        mesh.sim.network.partition_one_way({"node"}, {"client"})
        calls = []
        for _ in range(10):
            calls.append(asyncio.create_task(mesh.router.call("make", SIZE)))
            await asyncio.sleep(0.05)
        assert mesh.started == 2
        mesh.sim.network.heal()
        assert await asyncio.gather(*calls) == [bytes(SIZE)] * 10

    _run(scenario)


@pytest.mark.parametrize(
    "sizes",
    [[SIZE] * 70, [10 * SIZE] * 3, [1] * 200, [1, 10 * SIZE, *[1] * 70, *[SIZE // 2, 5] * 20]],
    ids=["large", "above the limit", "small", "mixed"],
)
def test_streams_that_share_a_link_deliver_all_items(sizes: list[int]) -> None:
    async def scenario(mesh: Mesh) -> None:
        letters = Heard(mesh.node, DeadLetter)

        async def read() -> list[int]:
            return [len(piece) async for piece in mesh.pieces(sizes)]

        assert await asyncio.gather(read(), read()) == [sizes, sizes]
        assert not letters

    _run(scenario)


@pytest.mark.parametrize(("size", "ahead"), [(SIZE, 5), (1, 65)])
def test_a_reader_that_has_stopped_holds_up_only_its_own_stream(size: int, ahead: int) -> None:
    async def scenario(mesh: Mesh) -> None:
        async with aclosing(mesh.pieces([size] * 500)) as stopped:
            await anext(stopped)
            await asyncio.sleep(5)
            assert mesh.started == ahead
            assert len([piece async for piece in mesh.pieces([SIZE] * 10)]) == 10

    _run(scenario)


def test_a_generator_may_fill_the_same_array_again() -> None:
    async def scenario(mesh: Mesh) -> None:
        mesh.sim.network.partition_one_way({"node"}, {"client"})
        asyncio.get_running_loop().call_later(0.5, mesh.sim.network.heal)
        arrays = [array async for array in mesh.router.stream("refilled")]
        assert [set(array.tolist()) for array in arrays] == [{0}, {1}, {2}, {3}, {4}]

    _run(scenario)


def test_an_item_that_cannot_be_sent_ends_the_stream_with_the_cause() -> None:
    async def scenario(mesh: Mesh) -> None:
        async with aclosing(mesh.pieces([1, -1, *[1] * 100])) as items:
            assert await anext(items) == bytes(1)
            with pytest.raises(CodecError, match=r"item 1 cannot be serialized.*builtins\.object"):
                await anext(items)

    _run(scenario)


def test_a_long_stream_of_which_no_item_arrives_fails_before_its_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("holon_actors.mesh.stream_sender.tell_copy", lambda *_: 1)

    async def scenario(mesh: Mesh) -> None:
        with pytest.raises(CodecError, match="item 0"):
            await anext(mesh.pieces([1] * 100))

    _run(scenario)


def test_the_timeout_ends_the_wait_for_items_that_a_node_has_dropped() -> None:
    async def scenario(_: Simulation, router: Router) -> None:
        began = router.system.clock()
        with pytest.raises(CallTimeout):
            await anext(router.stream("work", timeout=4))
        assert router.system.clock() - began == pytest.approx(4, abs=0.1)

    run({"a": lambda _: Answered("ok", 3)}, scenario)
