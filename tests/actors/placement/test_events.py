"""What happens to a remote child when it fails, its parent ends, or its host is in trouble."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import (
    ActorStopped,
    Backoff,
    Child,
    Directive,
    NodeUnreachable,
    OneForAll,
    OneForOne,
    Remote,
    RestForOne,
    Supervisor,
)
from holon_actors.actors import ActorRef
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


async def supervise(scene: Scene, strategy: Any, *children: Child) -> list[ActorRef[Any]]:
    """Return a supervisor and its children, once these run."""
    top = scene.home.spawn(Supervisor, children=children, strategy=strategy, name="top")
    await until(lambda: len(hooks()) == len(children))
    refs: list[Any] = [scene.home.lookup(f"/user/top/{child.name}") for child in children]
    for ref in refs:
        await ref.ask(Do("count"))
    JOURNAL.clear()
    return [top, *refs]


def remote(name: str, **options: Any) -> Child:
    return Child(Worker, name=name, dispatcher=Remote(), **options)


# --- a handler or hook raises ---


@pytest.mark.slow
@simulated
async def test_a_restart_stays_on_its_host_and_loses_no_other_message(scene: Scene) -> None:
    home = await scene.start("a", "b")
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(600):
        ref.tell(Do("raise", "no") if number == 400 else Work(number))
    assert await ref.ask(Do("count")) == 199
    assert handled() == [number for number in range(600) if number != 400]
    assert len({host for _, host, _ in JOURNAL}) == 1
    [failure] = scene.failures
    assert (failure.ref, failure.message) == (ref, Do("raise", "no"))
    assert (type(failure.error), scene.letters) == (ValueError, [])
    assert scene.snapshot(ref).restarts == 1


@simulated
async def test_resume_keeps_the_instance_and_the_ask_raises(scene: Scene) -> None:
    home = await scene.start("a", supervision=OneForOne(decide=lambda _: Directive.RESUME))
    ref = home.spawn(Worker, dispatcher=Remote())
    ref.tell(Work(1))
    with pytest.raises(ValueError, match="no"):
        await ref.ask(Do("raise", "no"))
    assert await ref.ask(Do("count")) == 1


@simulated
async def test_a_decision_to_stop_makes_dead_letters_of_the_rest(scene: Scene) -> None:
    home = await scene.start("a", supervision=OneForOne(decide=lambda _: Directive.STOP))
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(100):
        ref.tell(Do("raise", "no") if number == 50 else Work(number))
    assert await ref.wait_stopped() == "failed"
    assert (handled(), scene.lost("failed")) == ([*range(50)], [*range(51, 100)])
    assert scene.guests("a") == []


@simulated
async def test_errors_of_the_constructor_and_the_first_hook_use_up_restarts(scene: Scene) -> None:
    home = await scene.start("a")
    for place in ("init", "started"):
        scene.failures.clear()
        ref = home.spawn(Worker, place, dispatcher=Remote())
        with pytest.raises(ActorStopped, match=f"ValueError: {place}"):
            await ref.ask(Work(1))
        assert len(scene.failures) == 4
    await until(lambda: not scene.guests("a"))


@simulated
async def test_an_error_of_the_last_hook_is_published_at_home(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, "stopped", dispatcher=Remote())
    await ref.ask(Work(1))
    ref.stop()
    assert await ref.wait_stopped() == "stopped"
    assert [each.error.args for each in scene.failures] == [("stopped",)]


# --- the link to the host is lost ---


@pytest.mark.matrix
@pytest.mark.slow
@simulated
async def test_a_lost_host_costs_only_the_messages_in_flight(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(2_000):
        ref.tell(Work(number, 0.01))
    await until(lambda: len(handled()) > 500)
    await scene.add("b")
    scene.sim.crash("a")
    assert await ref.ask(Work(2_000)) == "b"
    lost = scene.lost("node-lost")
    assert len(lost) == 256
    assert handled() == sorted(set(handled()))
    assert {*handled(), *lost} == set(range(2_001))
    assert [type(each.error) for each in scene.failures] == [NodeUnreachable]


@simulated
async def test_a_slow_actor_has_two_messages_in_flight(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    for number in range(300):
        await ref.ask(Work(number))
    await ref.ask(Work(300, 0.1))
    for number in range(50):
        ref.tell(Work(number, 0.2))
    await asyncio.sleep(1.1)
    scene.sim.crash("a")
    await until(lambda: scene.failures)
    assert scene.lost("node-lost") == [5, 6]


@simulated
async def test_a_loss_fails_stashed_and_deferred_asks_and_resume_restarts(scene: Scene) -> None:
    home = await scene.start("a", supervision=OneForOne(decide=lambda _: Directive.RESUME))
    ref = home.spawn(Worker, dispatcher=Remote())
    ref.tell(Do("stash", argument=True))
    asks = [ref.ask_future(Work(-1)), ref.ask_future(Do("defer"))]
    for number in range(300):
        ref.tell(Work(number))
    await ref.ask(Do("count"))
    await scene.add("b")
    scene.sim.crash("a")
    await until(lambda: scene.failures)
    assert [type(ask.exception()) for ask in asks] == [NodeUnreachable] * 2
    assert scene.lost("node-lost") == [*range(300)]
    assert await ref.ask(Work(1)) == "b"
    assert [each.directive for each in scene.failures] == [Directive.RESTART]


@simulated
async def test_one_loss_counts_once_for_a_group(scene: Scene) -> None:
    await scene.start("a")
    for strategy, old, new in ((OneForAll, "a", "b"), (RestForOne, "b", "c")):
        JOURNAL.clear()
        top, *refs = await supervise(scene, strategy(max_restarts=1), *map(remote, "xyz"))
        await scene.add(new)
        scene.sim.crash(old)
        await until(lambda: len(hooks()) == 3)
        assert hooks() == [f"{name} started on {new}" for name in "xyz"]
        assert [await ref.ask(Work(1)) for ref in refs] == [new] * 3
        top.stop()
        await top.wait_stopped()


@simulated
async def test_a_host_that_died_unnoticed_uses_up_no_restart(scene: Scene) -> None:
    home = await scene.start("a", "b", supervision=OneForOne(max_restarts=0))
    first = home.spawn(Worker, dispatcher=Remote())
    host = await first.ask(Work(0))
    scene.sim.crash("b" if host == "a" else "a")
    assert await home.spawn(Worker, dispatcher=Remote()).ask(Work(1)) == host
    assert scene.failures == []


@simulated
async def test_a_loss_during_the_backoff_is_no_second_failure(scene: Scene) -> None:
    home = await scene.start("a", supervision=OneForOne(backoff=Backoff(20.0)))
    ref = home.spawn(Worker, dispatcher=Remote())
    ref.tell(Do("raise", "no"))
    await until(lambda: len(hooks()) == 2)
    await scene.add("b")
    scene.sim.crash("a")
    assert await ref.ask(Work(1)) == "b"
    assert len(scene.failures) == 1


# --- the host shuts down ---


@pytest.mark.slow
@simulated
async def test_a_host_that_shuts_down_hands_back_all_messages(scene: Scene) -> None:
    home = await scene.start("a", supervision=OneForOne(0, backoff=Backoff(30.0)))
    ref = home.spawn(Worker, name="w", dispatcher=Remote())
    ref.tell(Do("stash", argument=True))
    stashed_ask = ref.ask_future(Work(0))
    ref.tell(Work(1))
    await ref.ask(Do("tell_self", Work(2)))
    await scene.add("b")
    await scene.hosts["a"].shutdown()
    await until(lambda: len(handled()) == 3)
    for number in range(3, 1_000):
        ref.tell(Work(number, 0.01))
    await scene.add("c")
    await scene.hosts["b"].shutdown()
    assert await ref.ask(Work(1_000)) == "c"
    assert handled() == [*range(1_001)]
    assert stashed_ask.result() == "b"
    assert hooks()[:3] == ["w started on a", "w stopped on a", "w started on b"]
    assert (scene.failures, scene.letters) == ([], [])


@simulated
async def test_the_siblings_of_the_strategy_restart_with_a_move(scene: Scene) -> None:
    await scene.start("a")
    children = Child(Worker, name="x"), remote("y"), Child(Worker, name="z")
    await supervise(scene, RestForOne(max_restarts=0), *children)
    await scene.add("b")
    await scene.hosts["a"].shutdown()
    await until(lambda: len(hooks()) == 4)
    assert hooks() == ["z stopped on home", "y stopped on a", "y started on b", "z started on home"]


@simulated
async def test_a_handler_beyond_the_timeout_of_its_host_is_the_only_loss(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    await ref.ask(Work(0))
    await scene.add("b")
    ref.tell(Work(1, 500.0))
    ref.tell(Work(2))
    await asyncio.sleep(1)
    report = await scene.hosts["a"].shutdown(2.0)
    assert await ref.ask(Work(3)) == "b"
    assert (handled(), len(report.abandoned), scene.failures) == ([0, 2, 3], 1, [])


# --- the host is busy ---


@simulated
async def test_nothing_moves_from_a_busy_host_and_nothing_new_goes_there(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, dispatcher=Remote())
    await ref.ask(Work(0))
    await scene.add("b")
    scene.sim.busy("a", 30.0)
    await asyncio.sleep(5)
    assert [await home.spawn(Worker, dispatcher=Remote()).ask(Work(1)) for _ in "123"] == ["b"] * 3
    assert await ref.ask(Work(2)) == "a"
    assert (scene.failures, scene.snapshot(ref).restarts) == ([], 0)


# --- the parent stops or restarts ---


@simulated
async def test_children_stop_in_the_usual_order(scene: Scene) -> None:
    await scene.start("a")
    children = Child(Worker, name="x"), remote("y", stop_s=1.0), Child(Worker, name="z")
    top, _, y, _ = await supervise(scene, OneForOne(), *children)
    await y.ask(Do("spawn", {"name": "below", "stop_s": 1.0}))
    top.stop()
    await top.wait_stopped()
    assert [hook.split()[0] for hook in hooks() if "stopped" in hook] == ["z", "below", "y", "x"]


@simulated
async def test_the_shutdown_time_includes_the_children(scene: Scene) -> None:
    await scene.start("a")
    top, ref = await supervise(scene, OneForOne(), remote("y", shutdown=2.0))
    await ref.ask(Do("spawn", {"stop_s": 8.0}))
    began = scene.home.clock()
    top.stop()
    await top.wait_stopped()
    assert 2.0 <= scene.home.clock() - began < 3.0
    await asyncio.sleep(1.5)
    assert scene.guests("a") == []


@simulated
async def test_a_restart_cancels_an_overdue_handler_and_keeps_the_rest(scene: Scene) -> None:
    await scene.start("a")
    _, x, y = await supervise(scene, OneForAll(), Child(Worker, name="x"), remote("y"))
    slow = y.ask_future(Work(1, 500.0))
    y.tell(Work(2))
    await asyncio.sleep(1)
    x.tell(Do("raise", "no"))
    await y.ask(Work(3))
    assert handled() == [2, 3]
    assert isinstance(slow.exception(), ActorStopped)
    assert hooks()[0] == "y stopped on a"


@simulated
async def test_a_frozen_host_delays_a_stop_only_by_its_limit(scene: Scene) -> None:
    await scene.start("a")
    top, _ = await supervise(scene, OneForOne(), remote("y", shutdown=2.0))
    scene.sim.busy("a", 30.0)
    top.stop()
    await top.wait_stopped(3.0)
    await until(lambda: not scene.guests("a"))


# --- the host loses the parent's node ---


@simulated
async def test_a_host_stops_the_instances_of_a_lost_home(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, name="w", dispatcher=Remote())
    await ref.ask(Do("spawn", {"name": "below"}))
    ref.tell(Work(1, 500.0))
    await asyncio.sleep(1)
    scene.sim.crash("home")
    await until(lambda: not scene.guests("a"))
    assert hooks()[-2:] == ["below stopped on a", "w stopped on a"]


@simulated
async def test_a_host_that_was_cut_off_gets_the_actor_again(scene: Scene) -> None:
    home = await scene.start("a")
    ref = home.spawn(Worker, name="w", dispatcher=Remote())
    await ref.ask(Work(0))
    scene.sim.network.isolate("a")
    await until(lambda: scene.snapshot(ref).state == "waiting" and not scene.guests("a"))
    scene.sim.network.heal()
    assert await ref.ask(Do("count")) == 0
    assert hooks() == ["w started on a", "w stopped on a", "w started on a"]
