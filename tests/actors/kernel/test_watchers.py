"""`wait_stopped`: waiting for the end of an actor without being one."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import ActorSystem, Directive, OneForOne
from holon_actors.testing import explore
from tests.actors.kit import Boom, Echo, iterations


@pytest.mark.parametrize("reason", ["stopped", "failed", "killed"])
async def test_it_returns_how_the_actor_has_ended(reason: str) -> None:
    policy = OneForOne(decide=lambda error: Directive.STOP)
    async with ActorSystem("test", supervision=policy) as system:
        ref = system.spawn(Echo)
        waiting = [asyncio.ensure_future(ref.wait_stopped()) for _ in range(3)]
        await iterations()
        if reason == "failed":
            ref.tell(Boom())
        else:
            {"stopped": ref.stop, "killed": ref.kill}[reason]()
        assert await asyncio.gather(*waiting) == [reason] * 3
        assert await ref.wait_stopped(0) == reason
    assert await ref.wait_stopped() == reason


async def test_it_gives_up_after_the_timeout_and_leaves_nothing(system: ActorSystem) -> None:
    ref: Any = system.spawn(Echo)
    with pytest.raises(TimeoutError):
        await ref.wait_stopped(0.001)
    assert ref.registrations.watchers == {}


async def test_there_is_nobody_to_wait_for_at_an_unknown_address(system: ActorSystem) -> None:
    assert await system.ref("holon://test/user/nobody").wait_stopped() == "not-found"


async def test_another_event_loop_can_wait(system: ActorSystem) -> None:
    ref = system.spawn(Echo)

    async def elsewhere() -> str:
        return await ref.wait_stopped(30)

    waiting = asyncio.create_task(asyncio.to_thread(asyncio.run, elsewhere()))
    await iterations()
    ref.stop()
    assert await waiting == "stopped"


def test_a_system_that_has_been_shut_down_still_tells_the_reason() -> None:
    async def ended() -> Any:
        async with ActorSystem("test") as system:
            return system.spawn(Echo)

    assert asyncio.run(asyncio.run(ended()).wait_stopped()) == "stopped"


def test_code_outside_of_a_simulated_node_is_told_of_its_crash() -> None:
    async def scenario(sim: Any) -> None:
        ref = sim.node("a").spawn(Echo)
        waiting = asyncio.ensure_future(ref.wait_stopped())
        await asyncio.sleep(1)
        sim.crash("a")
        assert await waiting == "node-lost"

    explore(scenario, seeds=5)
