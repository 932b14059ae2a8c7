"""A host that shuts down lets its actors finish the work that they have begun."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    Child,
    PerNode,
    Remote,
    Supervisor,
    remotable,
)
from tests.actors.placement.kit import (
    Do,
    Scene,
    Work,
    Worker,
    handled,
    hooks,
    simulated,
    until,
)


@remotable
class Hasty(Worker, shutdown=2):
    pass


@remotable
class Listener(Worker):
    def started(self) -> None:
        self.pipe_to_self(asyncio.Event().wait())
        self.schedule(0.1, Do("pipe", "polled"), every=0.1)


async def spawn_on_a(scene: Scene, cls: type[Actor] = Worker, **options: Any) -> Any:
    """Return a supervised actor on the host "a", which can move to the host "b"."""
    home = await scene.start("a")
    home.spawn(Supervisor, [Child(cls, name="w", dispatcher=Remote(), **options)], name="top")
    await until(lambda: home.lookup("/user/top/w"))
    ref: Any = home.lookup("/user/top/w")
    await ref.ask(Do("count"))
    await scene.add("b")
    return ref


async def shut_down_a(scene: Scene, timeout_s: float = 50.0) -> int:
    """Drain the host as `holon node` does, and return how many actors have lost work."""
    await asyncio.sleep(0.1)
    cancelled = await scene.hosts["a"]._placement.leave(timeout_s)
    await scene.hosts["a"].shutdown()
    return len(cancelled)


@pytest.mark.slow
@simulated
async def test_the_handler_and_the_last_hook_get_the_drain_timeout(scene: Scene) -> None:
    ref = await spawn_on_a(scene, stop_s=6.0)
    slow = ref.ask_future(Work(1, 11.0))
    ref.tell(Work(2))
    assert await shut_down_a(scene) == 0
    assert (slow.result(), await ref.ask(Do("count"))) == ("a", 1)
    assert hooks() == ["w started on a", "w stopped on a", "w started on b"]


@simulated
async def test_the_shutdown_of_a_class_cancels_the_handler_and_is_reported(scene: Scene) -> None:
    ref = await spawn_on_a(scene, Hasty)
    slow = ref.ask_future(Work(1, 3.0))
    assert await shut_down_a(scene) == 1
    assert isinstance(slow.exception(), ActorStopped)
    assert await ref.ask(Work(2)) == "b"
    assert "w stopped on a" in hooks()


@simulated
async def test_the_shutdown_of_a_child_cancels_a_pipe_and_is_reported(scene: Scene) -> None:
    ref = await spawn_on_a(scene, shutdown=5.0)
    fetched = ref.ask_future(Do("fetch", 6.0))
    assert await shut_down_a(scene) == 1
    assert isinstance(fetched.exception(), ActorStopped)


@simulated
async def test_a_reply_that_never_comes_ends_at_the_drain_timeout(scene: Scene) -> None:
    ref = await spawn_on_a(scene)
    deferred = ref.ask_future(Do("defer"))
    assert await shut_down_a(scene, 2.0) == 1
    assert await ref.ask(Work(1)) == "b"
    assert (type(deferred.exception()), scene.failures) == (ActorStopped, [])


@simulated
async def test_overlapping_pipes_finish_while_new_requests_wait(scene: Scene) -> None:
    ref = await spawn_on_a(scene)
    leaving = asyncio.create_task(shut_down_a(scene))
    asks = []
    for _ in range(10):
        asks.append(asyncio.wrap_future(ref.ask_future(Do("fetch", 2.0))))
        await asyncio.sleep(0.3)
    assert await asyncio.gather(*asks) == ["a"] + ["b"] * 9
    assert await leaving == 0


@simulated
async def test_a_deferred_reply_gets_the_message_that_it_depends_on(scene: Scene) -> None:
    ref = await spawn_on_a(scene)
    deferred = ref.ask_future(Do("defer"))
    leaving = asyncio.create_task(shut_down_a(scene))
    await asyncio.sleep(0.5)
    for number in range(20):
        ref.tell(Do("reply", "done") if number == 10 else Work(number))
    assert (await leaving, deferred.result()) == (0, "done")
    await ref.ask(Do("count"))
    assert handled() == [number for number in range(20) if number != 10]


@simulated
async def test_a_listener_and_a_periodic_timer_do_not_prevent_the_move(scene: Scene) -> None:
    await spawn_on_a(scene, Listener)
    await asyncio.sleep(0.5)
    assert await shut_down_a(scene, 2.0) == 0


@pytest.mark.slow
@simulated
async def test_the_children_on_the_host_finish_their_work_too(scene: Scene) -> None:
    ref = await spawn_on_a(scene)
    child = await ref.ask(Do("spawn", {}))
    asks = [child.ask_future(message) for message in (Work(1, 11.0), Do("fetch", 1.0))]
    assert await shut_down_a(scene) == 0
    assert [ask.result() for ask in asks] == ["a", "a"]


@simulated
async def test_a_finishing_worker_gets_no_new_message_of_its_pool(scene: Scene) -> None:
    home = await scene.start("a")
    pool = home.spawn_pool(Worker, size=PerNode(1), dispatcher=Remote())
    await pool.ask(Work(0))
    fetched = pool.ask_future(Do("fetch", 4.0))
    await scene.add("b")
    leaving = asyncio.create_task(shut_down_a(scene))
    await asyncio.sleep(1)
    assert [await pool.ask(Work(number), 0.5) for number in range(4)] == ["b"] * 4
    assert (await leaving, fetched.result()) == (0, "a")
