"""A system with a dashboard, and a real browser."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from holon_actors import ActorSystem
from holon_actors.viz import Dashboard

TOKEN = "let me in for 5 €"


@pytest.fixture
async def shop() -> AsyncIterator[ActorSystem]:
    # On a busy machine any handler may seem to block, which the page would show.
    async with ActorSystem("shop", slow_handler=600) as system:
        yield system
        for actor in system.snapshot():
            ref = system.lookup(actor.path)
            is_keyed = actor.path.startswith("/user/keyed:")  # Only a shutdown stops their parent.
            if ref is not None and actor.path.startswith("/user/") and not is_keyed:
                ref.kill()


@pytest.fixture
async def dashboard(shop: ActorSystem) -> AsyncIterator[Dashboard]:
    async with Dashboard(shop, tokens=[TOKEN]) as dashboard:
        yield dashboard
