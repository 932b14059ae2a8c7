"""Systems for the tests. Each is one of its own, as the shared one would outlive a test."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from holon_actors.compat.thespian import ActorSystem

# The process of the tests has threads, so it must not be forked.
SPAWN = {"Process Startup Method": "spawn"}


@pytest.fixture
def simple() -> Iterator[ActorSystem]:
    system = ActorSystem(transientUnique=True)
    yield system
    system.shutdown()


@pytest.fixture(params=["simpleSystemBase", "multiprocTCPBase"])
def either(request: pytest.FixtureRequest) -> Iterator[ActorSystem]:
    system = ActorSystem(request.param, SPAWN, transientUnique=True)
    yield system
    system.shutdown()


@pytest.fixture
def processes() -> Iterator[ActorSystem]:
    system = ActorSystem("multiprocTCPBase", SPAWN, transientUnique=True)
    yield system
    system.shutdown()
