"""Children start in order, each when the previous one is ready, and stop in reverse."""

from __future__ import annotations

import pytest

from holon_actors import Child, ConfigError, OneForAll, RestForOne, Supervisor
from tests.actors.kernel.scene import LONG_S, Scene, everywhere, start_ask
from tests.actors.kernel.steps import FAIL, PING, do


def starts(*names: str) -> list[str]:
    return [f"{name} {what}" for name in names for what in ("built", "started")]


@everywhere
async def test_children_start_in_order_and_stop_in_reverse(scene: Scene, dispatcher: str) -> None:
    top = scene.supervise(
        scene.child("a", dispatcher, started=[("wait", "start")]),
        scene.child("b", "loop"),
        scene.child("c", dispatcher, stopped=[("wait", "stop")]),
    )
    await scene.reached("start")
    early = start_ask(scene["top/c"], PING)
    assert await scene.take_notes() == ["a built"]
    scene.open("start")
    assert await early == "pong"
    assert await scene.take_notes() == ["a started", *starts("b", "c")]
    top.stop()
    await scene.reached("stop")
    assert await scene["top/b"].ask(PING) == "pong"
    scene.open("stop")
    await top.wait_stopped()
    assert await scene.take_notes() == ["c stopped", "b stopped", "a stopped"]


@everywhere
async def test_a_supervisor_is_ready_when_its_children_are(scene: Scene, dispatcher: str) -> None:
    inner = [scene.child("a", "loop", started=[("wait", "start")]), scene.child("b", "loop")]
    scene.supervise(
        Child(Supervisor, inner, start_timeout=LONG_S, dispatcher=dispatcher, shutdown=LONG_S),
        scene.child("c", "loop"),
    )
    await scene.reached("start")
    await scene.skip(1)
    scene.open("start")
    await scene.noted("c started")
    assert scene.notes == starts("a", "b", "c")


@everywhere
async def test_rest_for_one_restarts_in_order_and_leaves_earlier_children_alone(
    scene: Scene, dispatcher: str
) -> None:
    scene.supervise(
        scene.child("a", "loop"),
        scene.child("b", dispatcher),
        scene.child("c", dispatcher),
        strategy=RestForOne(),
    )
    await scene.noted("c started")
    scene.notes.clear()
    scene["top/b"].tell(FAIL)
    await scene.noted("c started")
    assert scene.notes == ["c restarting", "b restarting", *starts("b", "c")]


@everywhere
async def test_a_child_that_is_restarting_can_ask_a_healthy_one_before_it(
    scene: Scene, dispatcher: str
) -> None:
    flush = ("request", "/user/top/a", "flush")
    scene.supervise(
        scene.child("a", dispatcher),
        scene.child("b", dispatcher, restarting=[flush]),
        strategy=OneForAll(),
    )
    await scene.noted("b started")
    scene.notes.clear()
    scene["top/b"].tell(FAIL)
    await scene.noted("b started")
    assert scene.notes == ["a got flush", "b restarting", "a restarting", *starts("a", "b")]


@everywhere
async def test_later_children_wait_while_an_earlier_one_fails_to_restart(
    scene: Scene, dispatcher: str
) -> None:
    scene.supervise(
        scene.child("a", dispatcher, started=[("fail_while_broken",)], restarting=[("wait", "x")]),
        scene.child("b", "loop"),
        strategy=OneForAll(),
    )
    await scene.noted("b started")
    scene.notes.clear()
    scene.broken.add("a")
    scene["top/a"].tell(FAIL)
    await scene.reached("x")
    scene.waiting["x"].pop().send(None)
    await scene.reached("x")
    scene.broken.clear()
    scene.open("x")
    await scene.noted("b started")
    failed_start = ["a built", "a restarting"]
    assert scene.notes == ["b restarting", "a restarting", *failed_start, *starts("a", "b")]


@everywhere
async def test_the_next_child_starts_with_a_warning_after_the_start_timeout(
    scene: Scene, dispatcher: str, caplog: pytest.LogCaptureFixture
) -> None:
    scene.supervise(
        scene.child("a", dispatcher, started=[("wait", "start")]),
        scene.child("b", "loop"),
        start_timeout=100,
    )
    await scene.reached("start")
    await scene.skip(50)
    assert await scene.take_notes() == ["a built"]
    await scene.skip(50)
    await scene.noted("b started")
    assert "is not ready after 100 s" in caplog.text
    scene.open("start")
    await scene.noted("a started")


@everywhere
async def test_a_started_hook_that_asks_a_later_sibling_lets_it_start_at_once(
    scene: Scene, dispatcher: str, caplog: pytest.LogCaptureFixture
) -> None:
    scene.supervise(
        scene.child("a", dispatcher, started=[("request", "/user/top/b", do(("note", "asked")))]),
        scene.child("b", "loop"),
    )
    await scene.noted("a started")
    assert scene.notes == ["a built", *starts("b"), "b asked", "a started"]
    assert "waits for /user/top/b while it starts" in caplog.text


@everywhere
async def test_children_that_wait_to_start_are_never_built_if_the_supervisor_stops(
    scene: Scene, dispatcher: str
) -> None:
    top = scene.supervise(
        scene.child("a", dispatcher, started=[("wait", "start")]), scene.child("b", dispatcher)
    )
    await scene.reached("start")
    later = scene["top/b"]
    top.stop()
    await later.wait_stopped()
    scene.open("start")
    await top.wait_stopped()
    assert await scene.take_notes() == [*starts("a"), "a stopped"]


@pytest.mark.parametrize("seconds", [-1, float("nan")])
async def test_an_invalid_start_timeout_is_rejected(scene: Scene, seconds: float) -> None:
    with pytest.raises(ConfigError, match="start_timeout"):
        scene.supervise(start_timeout=seconds)
