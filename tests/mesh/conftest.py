"""Fixtures for the tests of the mesh."""

from __future__ import annotations

import pytest

from holon_actors.mesh import MeshNode, Router, node_link, router

PATIENT_S = 30.0


@pytest.fixture
def patient_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps real links up on a busy machine, and lets a router wait for its first nodes."""
    for kind in (MeshNode, Router):
        monkeypatch.setitem(kind.__init__.__kwdefaults__ or {}, "heartbeat", PATIENT_S)
    for module in (node_link, router):
        monkeypatch.setattr(module, "CONNECT_S", PATIENT_S)
