"""What an instance owns ends with it, and the rest of the actor survives a restart."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import ActorStopped, Backoff, Bounded, DeadLetter, MailboxFull, OneForOne
from tests.actors.kernel.scene import Scene, everywhere, start_ask
from tests.actors.kernel.steps import FAIL, PING, do
from tests.support.waiting import until


def received(notes: list[str]) -> list[str]:
    return [note for note in notes if " got " in note]


def depth_of(scene: Scene, name: str) -> int:
    return next(
        each.mailbox_depth for each in scene.system.snapshot() if each.path == f"/user/{name}"
    )


@everywhere
async def test_unread_messages_of_timers_and_pipes_are_dropped_and_others_are_kept(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher)
    scene.open("work")
    own = [("set_timer", 0, "once"), ("set_timer", 0, "tick", 0.001), ("pipe", "work", "result")]
    actor.tell(do(*own, ("wait", "busy"), ("fail",)))
    await until(lambda: depth_of(scene, "a") == 3)
    actor.tell("mail")
    scene.open("busy")
    await actor.ask(PING)
    assert received(await scene.take_notes()) == ["a got mail"]


@everywhere
async def test_a_pipe_that_is_running_is_cancelled(scene: Scene, dispatcher: str) -> None:
    actor = scene.spawn("a", dispatcher)
    actor.tell(do(("pipe", "work", "old")))
    await scene.reached("work")
    actor.tell(FAIL)
    await actor.ask(do(("pipe", "work", "new")))
    scene.open("work")
    await scene.noted("a got new")
    assert scene.notes.count("a has a result") == 1


@everywhere
async def test_a_timer_that_the_restarting_hook_sets_does_not_reach_the_new_instance(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, restarting=[("set_timer", 0, "old"), ("yield_once",)])
    actor.tell(FAIL)
    actor.tell(do(("set_timer", 0, "new")))
    await scene.noted("a got new")
    assert received(scene.notes) == ["a got new"]


@everywhere
async def test_the_new_instance_hears_of_other_actors_but_not_of_the_old_children(
    scene: Scene, dispatcher: str
) -> None:
    other = scene.spawn("other", "loop")
    actor = scene.spawn("a", dispatcher, started=[("add_child", "kid")])
    await actor.ask(do(("watch", other)))
    actor.tell(FAIL)
    await actor.ask(PING)
    other.stop()
    await scene.noted("a got Terminated of other")
    assert received(scene.notes) == ["a got Terminated of other"]
    assert scene.notes.count("kid stopped") == 1


@everywhere
async def test_an_unread_terminated_of_an_old_child_is_dropped(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher)
    kid = await actor.ask(do(("add_child", "kid")))
    actor.tell(do(("wait", "busy"), ("fail",)))
    actor.tell("mail")
    await scene.reached("busy")
    kid.stop()
    await until(lambda: depth_of(scene, "a") == 2)
    scene.open("busy")
    await actor.ask(PING)
    assert received(await scene.take_notes()) == ["a got mail"]


@everywhere
@pytest.mark.parametrize("subscribe", ["subscribe_self", "subscribe_function"])
async def test_an_event_arrives_once_after_a_restart(
    scene: Scene, dispatcher: str, subscribe: str
) -> None:
    actor = scene.spawn("a", dispatcher, started=[(subscribe,)])
    actor.tell(FAIL)
    await actor.ask(PING)
    for text in ("first", "second"):
        scene.system.events.publish(DeadLetter(text, None, scene.probe, "stopped"))
    await scene.noted("a got dead letter second")
    assert scene.notes.count("a got dead letter first") == 1


@everywhere
async def test_a_deferred_ask_raises_and_the_reference_stays_valid(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher)
    deferred = start_ask(actor, do(("defer",)))
    actor.tell(FAIL)
    with pytest.raises(ActorStopped) as raised:
        await deferred
    assert raised.value.reason == "restarted"
    assert isinstance(raised.value.__cause__, ValueError)
    assert await actor.ask(PING) == "pong"


@everywhere
async def test_the_restarting_hook_can_still_send_a_deferred_reply(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, restarting=[("reply_later", "sorry")])
    deferred = start_ask(actor, do(("defer",)))
    actor.tell(FAIL)
    assert await deferred == "sorry"


@everywhere
async def test_stashed_asks_survive_a_failure_of_one_of_them(scene: Scene, dispatcher: str) -> None:
    actor = scene.spawn("a", dispatcher)
    stashed = do(("stash_unless_open",))
    first, last = start_ask(actor, stashed), start_ask(actor, stashed)
    actor.tell(FAIL)
    with pytest.raises(ValueError, match="as told"):
        await actor.ask(do(("stash_unless_open",), ("fail",)))
    actor.tell(do(("open",)))
    assert await asyncio.gather(first, last) == ["served", "served"]


@everywhere
async def test_become_is_reset(scene: Scene, dispatcher: str) -> None:
    actor = scene.spawn("a", dispatcher)
    actor.tell(do(("become_mute",)))
    assert await actor.ask(PING) is None
    actor.tell(FAIL)
    assert await actor.ask(PING) == "pong"


@everywhere
async def test_the_restarting_hook_gets_the_message_of_the_timer_that_has_failed(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, restarting=[("note_failed_message",)])
    actor.tell(do(("set_timer", 0, FAIL)))
    await scene.noted("a restarting")
    assert f"a failed at {FAIL}" in scene.notes


@everywhere
async def test_the_old_instance_stops_before_the_backoff_and_messages_wait_through_several(
    scene: Scene, dispatcher: str
) -> None:
    backoff = Backoff(initial=100, max=100, jitter=0)
    child = scene.child("a", dispatcher, started=[("add_child", "kid")])
    scene.supervise(child, strategy=OneForOne(backoff=backoff))
    await scene.noted("a started")
    for each in (FAIL, "first", FAIL, "second"):
        scene["top/a"].tell(each)
    for failures in (1, 2):
        await scene.noted("kid stopped", failures)
        assert scene.notes.count("a built") == failures
        await scene.skip(100)
    await scene.noted("a got second")
    assert received(scene.notes) == ["a got first", "a got second"]


@everywhere
async def test_a_full_mailbox_accepts_timers_and_pipes_and_holds_one_tick(
    scene: Scene, dispatcher: str
) -> None:
    actor = scene.spawn("a", dispatcher, mailbox=Bounded(1))
    timers = [("set_timer", 0, "once"), ("set_timer", 0, "tick", 0.001)]
    actor.tell(do(("wait", "fill"), *timers, ("pipe", "work", "result"), ("wait", "busy")))
    await scene.reached("fill")
    actor.tell("mail")
    scene.open("fill")
    await until(lambda: depth_of(scene, "a") == 3)
    await scene.skip(1)
    scene.open("work")
    await until(lambda: depth_of(scene, "a") == 4)
    with pytest.raises(MailboxFull):
        await actor.ask(PING)
    scene.open("busy")
    await scene.noted("a got result")
    assert received(scene.notes)[:4] == ["a got mail", "a got once", "a got tick", "a got result"]
