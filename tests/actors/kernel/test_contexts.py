"""Each instance has its own context variables."""

from __future__ import annotations

import pytest

from tests.actors.kernel.scene import Scene, everywhere
from tests.actors.kernel.steps import FAIL, PING, USER, Step, do

READ = do(("user",))

in_every_style = pytest.mark.parametrize(
    "style",
    [[], [("become_async",)], [("yield_once",)]],
    ids=["sync", "async without a wait", "async"],
)


def seen(notes: list[str]) -> list[str]:
    return [note for note in notes if " sees " in note]


@everywhere
@in_every_style
async def test_what_a_handler_sets_reaches_its_next_messages_and_nothing_else(
    scene: Scene, dispatcher: str, style: list[Step]
) -> None:
    actor, other = scene.spawn("a", dispatcher), scene.spawn("b", "loop")
    await actor.ask(do(*style, ("set_user", "ada")))
    assert USER.get() == "nobody"
    for read in (READ, do(("become_async",), ("user",))):
        assert await other.ask(read) == "nobody"
        assert await actor.ask(read) == "ada"
    assert await actor.ask(do(("request", other, READ))) == "nobody"
    actor.tell(do(("set_timer", 0, do(("note_user", "timer")))))
    await scene.noted("a timer sees ada")


@everywhere
@in_every_style
async def test_hooks_share_the_variables_of_their_instance_until_a_restart(
    scene: Scene, dispatcher: str, style: list[Step]
) -> None:
    actor = scene.spawn(
        "a",
        dispatcher,
        started=[*style, ("note_user", "started"), ("set_user", "ada")],
        restarting=[*style, ("note_user", "restarting"), ("set_user", "old")],
        stopped=[*style, ("note_user", "stopped")],
    )
    assert await actor.ask(READ) == "ada"
    actor.tell(do(*style, ("set_user", "bob"), ("fail",)))
    await actor.ask(do(*style, ("set_user", "eve")))
    actor.stop()
    await actor.wait_stopped()
    assert seen(await scene.take_notes()) == [
        "a started sees nobody",
        "a restarting sees bob",
        "a started sees nobody",
        "a stopped sees eve",
    ]


@everywhere
async def test_a_constructor_runs_in_a_copy_of_the_context_of_its_caller(
    scene: Scene, dispatcher: str
) -> None:
    token = USER.set("caller")
    actor = scene.spawn("a", dispatcher, constructor=[("note_user", "init"), ("set_user", "ada")])
    assert USER.get() == "caller"
    assert await actor.ask(READ) == "nobody"
    actor.tell(FAIL)
    await actor.ask(PING)
    USER.reset(token)
    assert seen(await scene.take_notes()) == ["a init sees caller", "a init sees nobody"]


@everywhere
async def test_a_child_does_not_share_the_variables_of_its_parent(
    scene: Scene, dispatcher: str
) -> None:
    parent = scene.spawn("a", dispatcher)
    kid = await parent.ask(do(("set_user", "ada"), ("add_child", "kid")))
    assert await kid.ask(READ) == "nobody"
    await kid.ask(do(("set_user", "bob")))
    assert await parent.ask(READ) == "ada"
