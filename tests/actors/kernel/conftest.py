"""The fixture of the tests that run alike on the event loop, in threads and in processes."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator

import pytest

from holon_actors import ActorSystem, Remote
from holon_actors.actors.process import actor_process
from tests.actors.kernel.scene import GRACE_S, MovableClock, Scene
from tests.actors.kit import PATIENT


@pytest.fixture
async def scene(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scene]:
    """A running system. At the end, all gates open and all actors are killed."""
    loop = asyncio.get_running_loop()
    clock = MovableClock(loop)
    monkeypatch.setattr(loop, "time", clock)
    monkeypatch.setattr(actor_process, "GRACE_S", GRACE_S)
    async with ActorSystem("test", ask_timeout=math.inf, slow_handler=1e6) as system:
        scene = Scene(system, clock)
        yield scene
        for gate in tuple(scene.waiting):
            scene.open(gate)
        for actor in system.snapshot():
            if (ref := system.lookup(actor.path)) is not None:
                ref.kill()


@pytest.fixture
async def place(request: pytest.FixtureRequest) -> AsyncIterator[str | Remote]:
    """The dispatcher that a test's parameter names. "remote thread" is a thread on another node."""
    if not request.param.startswith("remote "):
        yield request.param
        return
    async with ActorSystem("host", bind="tcp://127.0.0.1:0", **PATIENT) as host:
        yield Remote(host.endpoint, dispatcher=request.param.removeprefix("remote "))
