"""An actor that cannot start on one host is tried on another."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import (
    Child,
    OneForOne,
    PerNode,
    Remote,
    Supervisor,
    remotable,
)
from tests.actors.placement.kit import (
    JOURNAL,
    Scene,
    Work,
    Worker,
    hooks,
    simulated,
    until,
)


@remotable
class Picky(Worker):
    """Fails in the step `fails_in`, but only on the hosts with the label "broken"."""

    def __init__(self, fails_in: str) -> None:
        super().__init__(fails_in if "broken" in self.system.labels else "")


@remotable
class PickyTeam(Supervisor):
    def __init__(self) -> None:
        super().__init__([Child(Picky, "started", name="picky")])


@remotable
class SlowStarter(Worker):
    async def started(self) -> None:
        await asyncio.sleep(3.0 if self.system.name == "b" else 0.0)


async def start_with_a_broken_host(scene: Scene) -> Any:
    home = await scene.start(supervision=OneForOne(max_restarts=0))
    await scene.add("a", labels="broken")
    await scene.add("b")
    return home


@simulated
async def test_a_failed_start_uses_up_no_restart_and_loses_no_message(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    steps = ["init", "init", "started", "started"]
    refs = [home.spawn(Picky, step, dispatcher=Remote()) for step in steps]
    assert await asyncio.gather(*(ref.ask(Work(1)) for ref in refs)) == ["b"] * 4
    assert (len(scene.failures), scene.guests("a")) == (2, [])
    for ref in refs:
        ref.stop()
        await ref.wait_stopped()
    assert sum(hook.endswith("stopped on b") for hook in hooks()) == 4


@pytest.mark.slow
@simulated
async def test_the_host_is_avoided_for_that_class_and_longer_each_time(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    failures = []
    for pause_s in (0, 5, 6, 15, 6):
        await asyncio.sleep(pause_s)
        for _ in range(2):
            await home.spawn(Picky, "init", dispatcher=Remote()).ask(Work(1))
        failures.append(len(scene.failures))
    assert failures == [1, 1, 2, 2, 3]
    assert await home.spawn(Worker, dispatcher=Remote()).ask(Work(1)) == "a"


@simulated
async def test_the_strategy_decides_when_no_host_can_start_the_actor(scene: Scene) -> None:
    home = await scene.start("a", "b", supervision=OneForOne(max_restarts=0))
    ref = home.spawn(Worker, "init", dispatcher=Remote())
    assert await ref.wait_stopped() == "failed"
    assert sorted(host for _, host, _ in JOURNAL) == ["a", "b"]


@simulated
async def test_a_supervisor_whose_children_cannot_start_tries_another_host(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    teams = [home.spawn(PickyTeam, dispatcher=Remote()) for _ in range(2)]
    await until(lambda: hooks().count("picky started on b") == 2)
    assert [scene.snapshot(team).node for team in teams] == ["sim://b"] * 2


@pytest.mark.slow
@simulated
async def test_actors_that_rebalance_return_from_a_broken_host(scene: Scene) -> None:
    home = await scene.start("b", supervision=OneForOne(max_restarts=0))
    refs = [home.spawn(Picky, "started", dispatcher=Remote(rebalance=True)) for _ in range(4)]
    await asyncio.sleep(1)
    await scene.add("a", labels="broken")
    await asyncio.sleep(30)
    assert [await ref.ask(Work(1)) for ref in refs] == ["b"] * 4
    assert len(scene.failures) == 2


@simulated
async def test_a_worker_gets_messages_of_its_pool_only_once_it_has_started(scene: Scene) -> None:
    home = await scene.start("a", "b")
    pool = home.spawn_pool(SlowStarter, size=PerNode(1), dispatcher=Remote())
    assert await asyncio.gather(*(pool.ask(Work(1)) for _ in range(4))) == ["a"] * 4
    await asyncio.sleep(4)
    assert {await pool.ask(Work(1)) for _ in range(2)} == {"a", "b"}


@pytest.mark.slow
@simulated
async def test_actors_and_pools_wait_while_the_only_healthy_host_restarts(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    refs = [home.spawn(Picky, "started", dispatcher=Remote())]
    sizes = (2, PerNode(1))
    refs += [home.spawn_pool(Picky, "started", size=size, dispatcher=Remote()) for size in sizes]
    await asyncio.sleep(3)
    await scene.hosts["b"].shutdown()
    replies = asyncio.gather(*(ref.ask(Work(1)) for ref in refs))
    await asyncio.sleep(20)
    await scene.add("c")
    assert await replies == ["c"] * 3


@pytest.mark.slow
@simulated
async def test_the_strategy_decides_if_the_healthy_host_stays_away(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    ref = home.spawn(Picky, "init", dispatcher=Remote())
    await ref.ask(Work(1))
    await scene.hosts["b"].shutdown()
    left_at = home.clock()
    assert await ref.wait_stopped() == "failed"
    assert 58 < home.clock() - left_at < 62


@pytest.mark.slow
@simulated
async def test_the_first_actor_of_its_class_waits_for_a_busy_host(scene: Scene) -> None:
    home = await start_with_a_broken_host(scene)
    await asyncio.sleep(2)
    scene.sim.busy("b", seconds=15)
    await asyncio.sleep(3)
    assert await home.spawn(Picky, "init", dispatcher=Remote()).ask(Work(1)) == "b"
