"""What metrics and traces say without the packages of the extra `viz`."""

from __future__ import annotations

import sys

import pytest

from holon_actors import ActorSystem, MissingExtra
from holon_actors.viz import TraceRecorder, metrics_registry


async def test_the_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "holon_actors.viz.metrics.collecting", raising=False)
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", None)
    async with ActorSystem("bare") as system:
        with pytest.raises(MissingExtra, match=r"holon-actors\[viz\]"):
            metrics_registry(system)
        with pytest.raises(MissingExtra, match=r"holon-actors\[viz\]"):
            TraceRecorder(system, otlp="http://127.0.0.1:1")
        with TraceRecorder(system):
            """Needs no extra."""
