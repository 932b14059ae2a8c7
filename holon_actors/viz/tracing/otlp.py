"""Sends spans to a collector, by the exporter of OpenTelemetry. Needs the extra `viz`."""

from __future__ import annotations

import logging
import threading
from collections import deque
from typing import TYPE_CHECKING, Any

from holon_actors.errors import MissingExtra

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import ReadableSpan

    from holon_actors.telemetry.tracer import SpanRecord

__all__ = ["OtlpExporter", "sender_class"]

EVERY_S = 1.0
BATCH = 512
WAITING_MAX = 20_000  # spans; if the collector is slower, the oldest are dropped
CLOSE_S = 30.0

_logger = logging.getLogger("holon_actors")


def sender_class() -> Any:
    """Return the exporter of OpenTelemetry. Raises `MissingExtra`."""
    try:
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import (  # noqa: PLC0415
            OTLPSpanExporter,
        )
    except ImportError as error:
        raise MissingExtra("viz", "sending traces to a collector") from error
    return OTLPSpanExporter


class OtlpExporter:
    """Sends spans to the OTLP endpoint at `url`, once a second. All work but to put a span into a
    queue is done by a thread.
    """

    def __init__(self, url: str, service: str | None = None) -> None:
        self._service = service
        path = "" if url.rstrip("/").endswith("/v1/traces") else "/v1/traces"
        self._exporter = sender_class()(url.rstrip("/") + path)
        self._resources: dict[str, Any] = {}  # by the name of the system
        self._waiting: deque[SpanRecord] = deque(maxlen=WAITING_MAX)
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="holon-traces", daemon=True)
        self._thread.start()

    def export(self, span: SpanRecord) -> None:
        """Put a span into the queue."""
        self._waiting.append(span)

    def close(self) -> None:
        """Send what is left. Gives up at the first failure, and after `CLOSE_S` seconds."""
        self._ending.set()
        self._thread.join(CLOSE_S)
        self._exporter.shutdown()

    def _run(self) -> None:
        while not self._ending.wait(EVERY_S):
            self._send()
        self._send()

    def _send(self) -> None:
        while self._waiting:
            count = min(len(self._waiting), BATCH)
            sent = self._send_batch([self._waiting.popleft() for _ in range(count)])
            if not sent and self._ending.is_set():  # each further batch would take as long
                self._waiting.clear()

    def _send_batch(self, spans: list[SpanRecord]) -> bool:
        from opentelemetry.sdk.trace.export import SpanExportResult  # noqa: PLC0415

        try:  # it logs what it cannot send, and gives up after some attempts
            result = self._exporter.export([self._converted(span) for span in spans])
        except Exception as error:  # noqa: BLE001  # some versions raise if nobody listens
            _logger.warning("%d spans were not sent: %r", len(spans), error)
            return False
        return result is SpanExportResult.SUCCESS

    def _converted(self, span: SpanRecord) -> ReadableSpan:
        from opentelemetry.sdk.resources import Resource  # noqa: PLC0415
        from opentelemetry.sdk.trace import ReadableSpan  # noqa: PLC0415
        from opentelemetry.trace import (  # noqa: PLC0415
            SpanContext,
            SpanKind,
            Status,
            StatusCode,
            TraceFlags,
        )

        kinds = {"served": SpanKind.SERVER, "call": SpanKind.CLIENT, "message": SpanKind.CONSUMER}
        resource = self._resources.get(span.system)
        if resource is None:
            resource = self._resources[span.system] = Resource(
                {"service.name": self._service or span.system}
            )

        def context(span_id: str) -> SpanContext:
            flags = TraceFlags(TraceFlags.SAMPLED)
            return SpanContext(int(span.trace_id, 16), int(span_id, 16), False, flags)

        # File names may have surrogates, with which the whole batch would be lost.
        error = span.error.encode(errors="backslashreplace").decode()
        return ReadableSpan(
            name=span.name,
            context=context(span.span_id),
            parent=context(span.parent_id) if span.parent_id else None,
            resource=resource,
            attributes={f"holon.{name}": value for name, value in span.attributes.items()},
            kind=kinds.get(span.kind, SpanKind.INTERNAL),
            status=Status(StatusCode.ERROR, error) if error else Status(StatusCode.UNSET),
            start_time=int(span.start * 1e9),
            end_time=int(span.end * 1e9),
        )
