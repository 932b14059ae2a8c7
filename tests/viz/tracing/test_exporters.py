"""The life of a recorder, and exporters that fail."""

from __future__ import annotations

import asyncio
import json
import threading
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace.export import SpanExportResult

from holon_actors import ActorSystem, ConfigError
from holon_actors.telemetry.tracer import SpanRecord
from holon_actors.viz import TraceRecorder
from holon_actors.viz.tracing import otlp
from tests.actors.kit import Echo
from tests.support.collector import collecting


class Broken:
    """An exporter that can do nothing."""

    def export(self, span: SpanRecord) -> None:
        raise OSError("no export")

    def close(self) -> None:
        raise OSError("no close")


def span_of(error: str = "") -> SpanRecord:
    return SpanRecord("1" * 32, "2" * 16, "", "read", "node", "shop", 1.0, 2.0, error)


def senders() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "holon-traces"]


async def test_a_recorder_is_for_async_with_too() -> None:
    async with ActorSystem("shop") as system:
        echo = system.spawn(Echo)
        async with TraceRecorder(system) as recorder:
            await echo.ask(1)
        await echo.ask(2)
    assert [span.name for span in recorder.spans] == ["Echo int"]


async def test_an_exporter_that_fails_fails_no_actor_and_loses_no_file(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with ActorSystem("shop") as system:
        echo = system.spawn(Echo)
        recorder = TraceRecorder(system, exporter=Broken(), file=tmp_path / "trace.json")
        with pytest.raises(OSError, match="no close"), recorder:
            assert [await echo.ask(number) for number in range(3)] == [0, 1, 2]
        assert system.statistics().failures == 0
    assert caplog.text.count("OSError: no export") == 1
    events = json.loads((tmp_path / "trace.json").read_text())["traceEvents"]
    assert [event["ph"] for event in events].count("X") == 3


@pytest.mark.system
async def test_a_recorder_that_was_refused_leaves_no_thread_and_does_not_end_the_other() -> None:
    before = senders()
    with collecting() as collector:
        async with ActorSystem("shop") as system:
            with TraceRecorder(system) as first:
                second = TraceRecorder(system, otlp=collector.url)
                with pytest.raises(ConfigError, match="already"):
                    second.start()
                assert set(senders()) <= set(before)
                second.stop()
                await system.spawn(Echo).ask(1)
    assert len(first.spans) == 1


@pytest.mark.system
async def test_a_recorder_that_is_started_again_sends_again() -> None:
    with collecting() as collector:
        async with ActorSystem("shop") as system:
            echo = system.spawn(Echo)
            recorder = TraceRecorder(system, otlp=collector.url)
            for message in (1, "two"):
                recorder.start()
                await echo.ask(message)
                await asyncio.to_thread(recorder.stop)
    assert [span.name for span in collector.spans["shop"]] == ["Echo int", "Echo str"]


@pytest.mark.system
def test_a_text_that_is_no_unicode_loses_no_span() -> None:
    with collecting() as collector:
        exporter = otlp.OtlpExporter(collector.url)
        exporter.export(span_of("no file \udcff"))
        exporter.export(span_of())
        exporter.close()
    assert [span.status.message for span in collector.spans["shop"]] == ["no file \\udcff", ""]


@pytest.mark.system
def test_the_end_does_not_try_every_batch_on_a_collector_that_is_away(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    attempts = []

    def fail(_: Any, spans: Any) -> SpanExportResult:
        attempts.append(len(spans))
        return SpanExportResult.FAILURE

    monkeypatch.setattr(OTLPSpanExporter, "export", fail)
    monkeypatch.setattr(otlp, "EVERY_S", 3_600)
    with collecting() as collector:
        exporter = otlp.OtlpExporter(collector.url)
        for _ in range(3 * otlp.BATCH):
            exporter.export(span_of())
        exporter.close()
    assert attempts == [otlp.BATCH]
