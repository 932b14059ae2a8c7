"""The shutdown time bounds a stop or a restart, whatever the actor's code waits for."""

from __future__ import annotations

from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorStopped, Bounded, ConfigError, OneForAll
from tests.actors.kernel.scene import GRACE_S, IN_A_PROCESS, LONG_S, Scene, everywhere, start_ask
from tests.actors.kernel.steps import FAIL, PING, Stepper, Unlimited, do
from tests.actors.kit import Scripted
from tests.support.waiting import until


async def group(scene: Scene, dispatcher: str, **options: Any) -> tuple[ActorRef[Any], ...]:
    """Start `a` on the event loop and then `b`. They restart together."""
    scene.supervise(
        scene.child("a", "loop"), scene.child("b", dispatcher, **options), strategy=OneForAll()
    )
    await scene.noted("b started")
    scene.notes.clear()
    return scene["top/a"], scene["top/b"]


@everywhere
async def test_a_handler_that_finishes_in_time_replies_before_the_restart(
    scene: Scene, dispatcher: str
) -> None:
    a, b = await group(scene, dispatcher)
    asking = await scene.occupy(b, "busy", ("echo", "done"))
    a.tell(FAIL)
    await scene.skip(LONG_S / 2)
    scene.open("busy")
    assert await asking == "done"
    await scene.noted("b started")


@everywhere
async def test_a_handler_that_never_returns_is_given_up_and_the_actor_restarts(
    scene: Scene, dispatcher: str, caplog: pytest.LogCaptureFixture
) -> None:
    a, b = await group(scene, dispatcher)
    asking = await scene.occupy(b, "never")
    queued = start_ask(b, PING)
    a.tell(FAIL)
    await scene.skip(LONG_S)
    with pytest.raises(ActorStopped) as raised:
        await asking
    assert raised.value.reason == "restarted"
    assert await queued == "pong"
    assert [note for note in await scene.take_notes() if note.startswith("b")] == [
        "b restarting",
        "b built",
        "b started",
    ]
    assert "has not stopped within 1000 s" in caplog.text


@everywhere
async def test_the_restarting_hook_gets_the_shutdown_time_again_after_a_cancellation(
    scene: Scene, dispatcher: str
) -> None:
    a, b = await group(scene, dispatcher, restarting=[("wait", "hook")])
    b.tell(do(("wait", "never")))
    await scene.reached("never")
    a.tell(FAIL)
    await scene.skip(LONG_S)
    await scene.reached("hook")
    await scene.skip(LONG_S / 2)
    scene.open("hook")
    await scene.noted("b started")
    assert "b restarting" in scene.notes


@everywhere
async def test_the_stopped_hook_gets_the_shutdown_time_again_after_a_cancellation(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, stopped=[("wait", "hook")])
    asking = await scene.occupy(actor, "never")
    actor.stop()
    await scene.skip(LONG_S)
    await scene.reached("hook")
    await scene.skip(LONG_S / 2)
    scene.open("hook")
    with pytest.raises(ActorStopped):
        await asking
    assert await actor.wait_stopped() == "killed"
    assert "a stopped" in await scene.take_notes()


@everywhere
async def test_a_restart_waits_for_the_handler_of_a_signal(scene: Scene, dispatcher: str) -> None:
    idle = [("set_receive_timeout", None), ("wait", "busy"), ("note", "is done")]
    a, b = await group(scene, dispatcher, idle=idle)
    b.tell(do(("set_receive_timeout", 0.001)))
    await scene.reached("busy")
    a.tell(FAIL)
    await scene.skip(1)
    scene.open("busy")
    await scene.noted("b started")
    assert scene.notes[:2] == ["b is done", "b restarting"]


@everywhere
async def test_a_restarting_hook_that_never_returns_is_given_up(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, restarting=[("wait", "never")])
    actor.tell(FAIL)
    await scene.reached("never")
    await scene.skip(LONG_S)
    assert await actor.ask(PING) == "pong"


@everywhere
@pytest.mark.parametrize("hook", ["started", "stopped"])
async def test_a_hook_that_never_returns_does_not_prevent_a_stop(
    scene: Scene, dispatcher: str, hook: str
) -> None:
    actor = scene.spawn("a", dispatcher, **{hook: [("wait", "never")]})
    await scene.noted("a built")
    actor.stop()
    await scene.reached("never")
    await scene.skip(LONG_S)
    assert await actor.wait_stopped() == "killed"


@everywhere
async def test_a_handler_that_ignores_the_cancellation_is_abandoned(
    scene: Scene, dispatcher: str
) -> None:
    a, b = await group(scene, dispatcher)
    asking = start_ask(b, do(("wait_despite_cancellation", "late"), ("set_timer", 0, "old")))
    await scene.reached("late")
    a.tell(FAIL)
    await scene.skip(LONG_S)
    await scene.noted("b ignored a cancellation")
    await scene.skip(GRACE_S)
    with pytest.raises(ActorStopped):
        await asking
    await scene.noted("b started")
    scene.open("late")
    await scene.skip(0)
    b.tell(do(("set_timer", 0, "new")))
    await scene.noted("b got new")
    assert "b got old" not in scene.notes


async def test_an_abandoned_thread_cannot_schedule_or_reply_for_the_new_instance(
    scene: Scene,
) -> None:
    a, b = await group(scene, "thread")
    b.tell(do(("wait", "late"), ("set_timer", 0, "old"), ("note", "continues"), ("reply", "old")))
    await scene.reached("late")
    a.tell(FAIL)
    await scene.skip(LONG_S)
    asking = await scene.occupy(b, "busy", ("set_timer", 0, "new"), ("echo", "new"))
    scene.open("late")
    await scene.noted("b continues")
    scene.open("busy")
    assert await asking == "new"
    await scene.noted("b got new")
    assert "b got old" not in scene.notes


@pytest.mark.system
async def test_a_process_that_holds_the_gil_is_replaced_and_keeps_its_messages(
    scene: Scene,
) -> None:
    a, b = await group(scene, "process")
    asking, queued = start_ask(b, do(("hold_the_gil",))), start_ask(b, PING)
    await scene.noted("b holds the GIL")
    a.tell(FAIL)
    await scene.skip(LONG_S)
    with pytest.raises(ActorStopped):
        await asking
    await scene.skip(GRACE_S)
    assert await queued == "pong"


@pytest.mark.system
async def test_a_process_that_holds_the_gil_is_killed_by_a_stop(scene: Scene) -> None:
    actor = scene.spawn("a", "process")
    actor.tell(do(("hold_the_gil",)))
    await scene.noted("a holds the GIL")
    actor.stop()
    await scene.skip(LONG_S)
    await scene.skip(GRACE_S)
    assert await actor.wait_stopped() == "killed"


@everywhere
async def test_a_handler_that_asks_a_failed_sibling_does_not_delay_the_restart(
    scene: Scene, dispatcher: str
) -> None:
    a, b = await group(scene, dispatcher)
    a.tell(do(("wait", "busy"), ("fail",)))
    await scene.reached("busy")
    asking = start_ask(b, do(("request", a, PING)))
    await until(
        lambda: any(each.mailbox_depth for each in scene.system.snapshot() if each.path == a.path)
    )
    scene.open("busy")
    await scene.noted("b started")
    assert "b restarting" in scene.notes
    with pytest.raises(ActorStopped):
        await asking


@everywhere
async def test_a_child_that_waits_in_send_does_not_delay_the_restart_of_its_parent(
    scene: Scene, dispatcher: str
) -> None:
    parent = scene.spawn("a", "loop", mailbox=Bounded(1))
    kid = await parent.ask(do(("add_child", "kid", dispatcher)))
    parent.tell(do(("wait", "busy"), ("fail",)))
    await scene.reached("busy")
    kid.tell(do(("feed_parent", "first", "second")))
    await scene.noted("kid sends second")
    await until(lambda: parent.has_waiting_senders)
    scene.open("busy")
    await scene.noted("a got first")
    assert "kid stopped" in scene.notes


@everywhere
async def test_a_parent_stops_while_its_child_waits_in_send(scene: Scene, dispatcher: str) -> None:
    parent = scene.spawn("a", dispatcher, mailbox=Bounded(1))
    kid = await parent.ask(do(("add_child", "kid")))
    parent.tell(do(("wait", "busy")))
    await scene.reached("busy")
    kid.tell(do(("feed_parent", "first", "second")))
    await until(lambda: parent.has_waiting_senders)
    parent.stop()
    scene.open("busy")
    assert await parent.wait_stopped() == "stopped"
    assert (await scene.take_notes())[-2:] == ["kid stopped", "a stopped"]


@pytest.mark.parametrize("dispatcher", ["thread", IN_A_PROCESS])
async def test_a_parent_off_the_event_loop_restarts_while_its_child_waits_in_send(
    scene: Scene, dispatcher: str
) -> None:
    parent = scene.spawn("a", dispatcher, mailbox=Bounded(1))
    kid = await parent.ask(do(("add_child", "kid")))
    parent.tell(do(("wait", "busy"), ("fail",)))
    await scene.reached("busy")
    kid.tell(do(("feed_parent", "first", "second")))
    await until(lambda: parent.has_waiting_senders)
    scene.open("busy")
    await scene.noted("a got first")
    assert "kid stopped" in scene.notes


@everywhere
async def test_the_default_shutdown_time_is_ten_seconds(
    scene: Scene, dispatcher: str, caplog: pytest.LogCaptureFixture
) -> None:
    parent = scene.system.spawn(Scripted, spawn_stepper)
    actor = await parent.ask((scene.probe, dispatcher))
    actor.tell(do(("wait", "never")))
    await scene.reached("never")
    parent.stop()
    await scene.skip(10)
    assert await actor.wait_stopped() == "killed"
    assert "has not stopped within 10 s" in caplog.text


def spawn_stepper(parent: Actor, message: Any, sender: object) -> Any:
    probe, dispatcher = message
    return parent.spawn(Stepper, probe, name="a", dispatcher=dispatcher)


@everywhere
@pytest.mark.parametrize("drain", [False, True])
async def test_a_requested_stop_waits_for_the_handler_and_the_hook_and_warns(
    scene: Scene, dispatcher: str, drain: bool, caplog: pytest.LogCaptureFixture
) -> None:
    actor = scene.spawn("a", dispatcher, Stepper, stopped=[("wait", "hook")])
    asking = await scene.occupy(actor, "busy", ("echo", "done"))
    actor.stop(drain=drain)
    await scene.skip(LONG_S)
    scene.open("busy")
    assert await asking == "done"
    await scene.reached("hook")
    await scene.skip(LONG_S)
    scene.open("hook")
    assert await actor.wait_stopped() == "stopped"
    assert "a stopped" in await scene.take_notes()
    assert "`shutdown=` sets a limit, and `kill()` ends it now" in caplog.text


@everywhere
async def test_an_actor_that_stops_itself_finishes_its_hook(scene: Scene, dispatcher: str) -> None:
    actor = scene.spawn("a", dispatcher, Stepper, stopped=[("wait", "hook")])
    actor.tell(do(("stop",)))
    await scene.reached("hook")
    await scene.skip(LONG_S)
    scene.open("hook")
    assert await actor.wait_stopped() == "stopped"


async def test_the_requested_stop_of_a_pool_waits_for_its_workers(scene: Scene) -> None:
    pool = scene.system.spawn_pool(Stepper, scene.probe, size=2)
    asking = await scene.occupy(pool, "busy", ("echo", "done"))
    pool.stop()
    await scene.skip(LONG_S)
    scene.open("busy")
    assert await asking == "done"


@everywhere
@pytest.mark.parametrize("cause", ["stop of the parent", "restart of a sibling"])
async def test_a_requested_stop_gets_its_limit_when_another_actor_waits_for_it(
    scene: Scene, dispatcher: str, cause: str
) -> None:
    def spawn_two(parent: Actor, message: Any, sender: object) -> Any:
        if message == "spawn":
            sibling = parent.spawn(Stepper, scene.probe, name="b")
            return sibling, spawn_stepper(parent, (scene.probe, dispatcher), None)
        return None

    parent = scene.system.spawn(Scripted, spawn_two, supervision=OneForAll())
    sibling, actor = await parent.ask("spawn")
    actor.tell(do(("wait", "never")))
    await scene.reached("never")
    actor.stop()
    await scene.skip(LONG_S)
    if cause == "stop of the parent":
        parent.stop()
    else:
        sibling.tell(FAIL)
    await scene.skip(10)
    assert await actor.wait_stopped() == "killed"


async def test_a_kill_after_a_requested_stop_abandons_code_that_ignores_it(scene: Scene) -> None:
    actor = scene.spawn("a", "loop", Stepper)
    actor.tell(do(("wait_despite_cancellation", "late")))
    await scene.reached("late")
    actor.stop()
    await scene.skip(LONG_S)
    actor.kill()
    await scene.skip(10)
    await scene.skip(GRACE_S)
    assert await actor.wait_stopped() == "killed"
    scene.open("late")


@everywhere
async def test_a_subclass_can_remove_the_limit(scene: Scene, dispatcher: str) -> None:
    actor = scene.spawn("a", dispatcher, Unlimited)
    asking = await scene.occupy(actor, "busy", ("echo", "done"))
    actor.stop()
    await scene.skip(10 * LONG_S)
    scene.open("busy")
    assert await asking == "done"
    assert await actor.wait_stopped() == "stopped"


@everywhere
async def test_the_time_of_a_drain_starts_after_the_earlier_messages(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher)
    asking = await scene.occupy(actor, "busy", ("echo", "done"))
    actor.stop(drain=True)
    await scene.skip(2 * LONG_S)
    scene.open("busy")
    assert await asking == "done"
    assert await actor.wait_stopped() == "stopped"


async def test_the_shutdown_time_of_a_child_specification_overrides_that_of_the_class(
    scene: Scene,
) -> None:
    top = scene.supervise(scene.child("a", "loop", shutdown=100, stopped=[("wait", "never")]))
    await scene.noted("a started")
    top.stop()
    await scene.skip(100)
    assert await top.wait_stopped() == "stopped"


@pytest.mark.parametrize("seconds", [-1, float("nan")])
def test_an_invalid_shutdown_time_of_a_class_is_rejected(seconds: float) -> None:
    with pytest.raises(ConfigError, match="shutdown"):

        class Invalid(Actor, shutdown=seconds):
            pass
