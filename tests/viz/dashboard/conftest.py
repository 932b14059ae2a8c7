"""A system with a dashboard, and a real browser."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from holon_actors import ActorSystem
from holon_actors.viz import Dashboard

TOKEN = "let me in"


@pytest.fixture
async def shop() -> AsyncIterator[ActorSystem]:
    async with ActorSystem("shop") as system:
        yield system
        for actor in system.snapshot():
            ref = system.lookup(actor.path)
            if ref is not None and actor.path.startswith("/user/"):
                ref.kill()


@pytest.fixture
async def dashboard(shop: ActorSystem) -> AsyncIterator[Dashboard]:
    async with Dashboard(shop, tokens=[TOKEN]) as dashboard:
        yield dashboard
