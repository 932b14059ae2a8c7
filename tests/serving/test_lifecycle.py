"""Servers that run until a signal comes."""

from __future__ import annotations

import asyncio
import signal
from typing import NoReturn

import pytest

from holon_actors import flow
from holon_actors.mesh import MeshNode
from holon_actors.serving.lifecycle import SIGNALS, wait_for_signal
from tests.support.waiting import until


@pytest.mark.system
@pytest.mark.parametrize("number", SIGNALS)
async def test_one_signal_drains_all_nodes_of_a_process(number: signal.Signals) -> None:
    gate = asyncio.Event()

    @flow
    async def wait() -> str:
        await gate.wait()
        return "done"

    before = signal.getsignal(number)
    nodes = [MeshNode(name, port=0, flows=[wait]) for name in "ab"]
    running = [asyncio.ensure_future(node.run()) for node in nodes]
    await until(lambda: all(node.ready for node in nodes))
    calling = asyncio.ensure_future(nodes[0].call("wait"))
    await until(lambda: nodes[0].describe()["flows"][0]["in_flight"])
    await until(lambda: signal.getsignal(number) is not before)
    signal.raise_signal(number)
    await until(lambda: not any(node.ready for node in nodes))
    assert signal.getsignal(number) is before  # a second one has its usual effect
    assert not calling.done()
    gate.set()
    assert await calling == "done"
    assert await asyncio.gather(*running) == [0, 0]


async def test_servers_may_end_in_any_order() -> None:
    before = signal.getsignal(signal.SIGTERM)
    first, second, third = (asyncio.ensure_future(wait_for_signal()) for _ in range(3))
    await asyncio.sleep(0)
    for each in (second, first):
        each.cancel()
        await asyncio.wait([each])
    signal.raise_signal(signal.SIGTERM)
    await third
    assert signal.getsignal(signal.SIGTERM) is before


@pytest.mark.system
async def test_without_a_signal_a_server_runs_until_it_is_cancelled() -> None:
    node = MeshNode("a", port=0)
    running = asyncio.ensure_future(node.run())
    await until(lambda: node.ready)
    running.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    assert not node.ready


async def test_outside_of_the_main_thread_signals_are_left_alone() -> None:
    async def short() -> bool:
        try:
            async with asyncio.timeout(0):
                await wait_for_signal()
        except TimeoutError:
            return True
        return False

    assert await asyncio.to_thread(lambda: asyncio.run(short()))


@pytest.mark.system
async def test_a_server_that_cannot_go_on_is_stopped_and_run_raises_the_cause() -> None:
    class Failing(MeshNode):
        async def serve_forever(self) -> NoReturn:
            raise OSError("the disk is full")

    before = signal.getsignal(signal.SIGTERM)
    node = Failing("a", port=0)
    with pytest.raises(OSError, match="the disk is full"):
        await node.run()
    assert not node.ready
    assert signal.getsignal(signal.SIGTERM) is before
