"""Fixtures of the tests of `holon_actors.viz`."""

from __future__ import annotations

import pytest

from holon_actors.actors import ActorSystem
from holon_actors.distributed import Coordinator, Worker
from holon_actors.mesh import MeshNode, Router
from tests.runtime.patience import raise_default_limits


@pytest.fixture(autouse=True)
def _patient_systems(monkeypatch: pytest.MonkeyPatch) -> None:
    """No test here loses a node, so a busy machine must not look like a lost one."""
    raise_default_limits(monkeypatch)
    for kind in (ActorSystem, Coordinator, Worker, MeshNode, Router):
        defaults = kind.__init__.__kwdefaults__
        assert defaults is not None
        monkeypatch.setitem(defaults, "heartbeat", 30.0)
