"""With `Remote(rebalance=True)`, a host that joins takes its share of the running actors."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from typing import Any

import pytest

from holon_actors import (
    Actor,
    Child,
    ConfigError,
    GroupJoined,
    OneForOne,
    Remote,
    Supervisor,
    remotable,
)
from tests.actors.placement.kit import (
    JOURNAL,
    Do,
    Scene,
    Work,
    Worker,
    handled,
    hooks,
    simulated,
    until,
)

BALANCED = Remote(rebalance=True)


@remotable
class Member(Worker):
    def started(self) -> None:
        self.system.cluster.groups.join("members", self.ref)
        self.system.cluster.groups.subscribe("printers", self.ref)

    def do_leave(self, _: None) -> None:
        self.system.cluster.groups.leave("members", self.ref)


async def spawn_on_a(scene: Scene, count: int, cls: type[Actor] = Worker) -> list[Any]:
    home = await scene.start("a", supervision=OneForOne(max_restarts=100))
    refs = [home.spawn(cls, dispatcher=BALANCED) for _ in range(count)]
    for ref in refs:
        await ref.ask(Do("count"))
    JOURNAL.clear()
    return refs


def shares(scene: Scene) -> list[int]:
    counts = Counter(actor.node for actor in scene.home.snapshot() if actor.node)
    return sorted(counts.values())


@pytest.mark.slow
@simulated
async def test_actors_move_one_at_a_time_and_handle_each_message_once(scene: Scene) -> None:
    refs = await spawn_on_a(scene, 7)
    await scene.add("b")
    await scene.add("c")
    for number in range(350):
        refs[number % 7].tell(Work(number, 0.2))
    await until(lambda: len(handled()) == 350)
    assert shares(scene) == [2, 2, 3]
    assert [hook.split()[1] for hook in hooks()] == ["stopped", "started"] * 4
    for index in range(7):
        assert [number for number in handled() if number % 7 == index] == [*range(index, 350, 7)]
    assert (scene.failures, scene.letters) == ([], [])


@pytest.mark.slow
@simulated
async def test_neither_a_default_actor_nor_a_temporary_child_moves(scene: Scene) -> None:
    home = await scene.start("a")
    temporary = Child(Worker, dispatcher=BALANCED, restart="temporary")
    home.spawn(Supervisor, [temporary, Child(Worker, dispatcher=Remote())] * 2)
    await until(lambda: len(hooks()) == 4)
    await scene.add("b")
    await asyncio.sleep(10)
    assert (shares(scene), len(hooks())) == ([4], 4)


@pytest.mark.slow
@simulated
async def test_a_host_that_comes_and_goes_gets_actors_only_when_it_stays(scene: Scene) -> None:
    await spawn_on_a(scene, 2)
    guests = []
    for number in range(5):
        host = await scene.add(f"b{number}")
        await asyncio.sleep(15)
        guests.append(len(scene.guests(host.name)))
        await host.shutdown()
        await asyncio.sleep(1)
    assert guests == [1, 1, 0, 0, 0]
    await scene.add("c")
    await until(lambda: shares(scene) == [1, 1])


@pytest.mark.matrix
@pytest.mark.slow
@simulated
async def test_a_move_waits_for_a_handler_of_any_length(scene: Scene) -> None:
    refs = await spawn_on_a(scene, 2)
    asks = [ref.ask(Work(1, 100.0), math.inf) for ref in refs * 2]
    await scene.add("b")
    assert sorted(await asyncio.gather(*asks)) == ["a", "a", "a", "b"]


@pytest.mark.slow
@simulated
async def test_a_move_that_would_cancel_a_pipe_is_put_off(scene: Scene) -> None:
    refs = await spawn_on_a(scene, 2)
    fetched = asyncio.gather(*(ref.ask(Do("fetch", 80.0), math.inf) for ref in refs))
    await scene.add("b")
    await asyncio.sleep(10)
    assert await asyncio.gather(*(ref.ask(Work(1), 30) for ref in refs)) == ["a", "a"]
    assert await fetched == ["a", "a"]
    await until(lambda: shares(scene) == [1, 1])


@pytest.mark.slow
@simulated
async def test_the_old_host_keeps_no_membership_and_no_subscription(scene: Scene) -> None:
    refs = await spawn_on_a(scene, 2, Member)
    groups = scene.home.cluster.groups
    await scene.add("b")
    await until(lambda: shares(scene) == [1, 1])
    await asyncio.sleep(1)
    assert set(groups.members("members")) == set(refs)
    groups.join("printers", scene.home.spawn(Actor))
    for ref in refs:
        ref.tell(Do("leave"))
    await asyncio.sleep(1)
    assert sorted(host for _, host, what in JOURNAL if isinstance(what, GroupJoined)) == ["a", "b"]
    assert groups.members("members") == []


def test_the_option_must_be_a_bool() -> None:
    with pytest.raises(ConfigError, match="must be True or False"):
        Remote(rebalance="no")  # type: ignore[arg-type]


@remotable
class SlowOnB(Worker):
    async def started(self) -> None:
        await asyncio.sleep(60 if self.system.name == "b" else 0)


@pytest.mark.slow
@simulated
async def test_a_slow_start_is_neither_awaited_nor_cancelled(scene: Scene) -> None:
    refs = await spawn_on_a(scene, 6, SlowOnB)
    await scene.add("b")
    await asyncio.sleep(10)
    await scene.add("c")
    await asyncio.sleep(35)
    hosts = await asyncio.gather(*(ref.ask(Work(1)) for ref in refs))
    assert (Counter(hosts), scene.failures) == ({"a": 3, "b": 1, "c": 2}, [])
