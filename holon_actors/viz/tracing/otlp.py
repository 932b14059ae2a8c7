"""Sends spans to a collector over OTLP, with the exporter of OpenTelemetry (the extra `viz`)."""

from __future__ import annotations

import logging
import threading
from collections import deque
from importlib import import_module
from typing import TYPE_CHECKING, Any

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.util.free_threading import start_without_context
from holon_actors.viz.tracing import environment

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import ReadableSpan

    from holon_actors.telemetry.tracer import SpanRecord


EVERY_S = 1.0  # the interval between two rounds of sending
BATCH = 512  # the most spans in one request
WAITING_MAX = 20_000  # spans; if the collector is slower, the oldest are dropped
CLOSE_S = 30.0
# OpenTelemetry's kind for each of Holon's kinds of span. All others are "INTERNAL".
_KINDS = {"served": "SERVER", "call": "CLIENT", "message": "CONSUMER", "job": "CONSUMER"}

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


def _grpc_sender_class() -> Any:
    try:
        module = import_module("opentelemetry.exporter.otlp.proto.grpc.trace_exporter")
    except ImportError as error:
        raise ConfigError(
            "the OTLP protocol grpc needs the package opentelemetry-exporter-otlp-proto-grpc:"
            " install it, or set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf and use port 4318"
        ) from error
    return module.OTLPSpanExporter


class OtlpExporter:
    """Sends spans to a collector, once a second. `export` queues a span, and a thread sends it.

    The collector's `service.name` is the first of these that is set: `service`, the name in the
    environment, `default_service`, and the name of the span's actor system.
    """

    def __init__(
        self,
        collector: str | environment.Collector,
        service: str | None = None,
        default_service: str | None = None,
    ) -> None:
        if isinstance(collector, str):
            collector = environment.collector_at(collector)
        sender = _grpc_sender_class() if collector.is_grpc else sender_class()
        self._exporter = sender(collector.url, timeout=environment.timeout_s())
        self._resource_attributes = _resource_attributes(service, default_service)
        self._has_warned = False
        self._resources: dict[str, Any] = {}  # by the name of the system
        self._waiting: deque[SpanRecord] = deque(maxlen=WAITING_MAX)
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="holon-traces", daemon=True)
        start_without_context(self._thread.start)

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
            if len(self._waiting) >= WAITING_MAX and not self._has_warned:
                self._has_warned = True
                _logger.warning("spans are dropped, as they are made faster than they can be sent")
            count = min(len(self._waiting), BATCH)
            sent = self._send_batch([self._waiting.popleft() for _ in range(count)])
            if not sent and self._ending.is_set():  # each further batch would take as long
                self._waiting.clear()

    def _send_batch(self, spans: list[SpanRecord]) -> bool:
        from opentelemetry.sdk.trace.export import SpanExportResult  # noqa: PLC0415

        try:  # The exporter retries and logs failures by itself.
            result = self._exporter.export([self._converted(span) for span in spans])
        except Exception as error:  # noqa: BLE001  # some versions raise for a closed port
            _logger.warning("%d spans were not sent: %r", len(spans), error)
            return False
        return result is SpanExportResult.SUCCESS

    def _resource_of(self, system: str) -> Any:
        from opentelemetry.sdk.resources import Resource  # noqa: PLC0415

        if system not in self._resources:
            attributes = {"service.name": system, **self._resource_attributes}
            self._resources[system] = Resource(_encodable_values(attributes))
        return self._resources[system]

    def _converted(self, span: SpanRecord) -> ReadableSpan:
        """Return a span of Holon's as a span of OpenTelemetry."""
        from opentelemetry.sdk.trace import ReadableSpan  # noqa: PLC0415
        from opentelemetry.trace import (  # noqa: PLC0415
            Link,
            SpanContext,
            SpanKind,
            Status,
            StatusCode,
            TraceFlags,
        )

        def context(trace_id: str, span_id: str) -> SpanContext:
            flags = TraceFlags(TraceFlags.SAMPLED)
            return SpanContext(int(trace_id, 16), int(span_id, 16), False, flags)

        links = [Link(context(*ids)) for ids in span.links]
        error = _encodable(span.error)
        status = Status(StatusCode.ERROR, error) if error else Status(StatusCode.UNSET)
        parent = context(span.trace_id, span.parent_id) if span.parent_id else None
        attributes = {_attribute_name(name): value for name, value in span.attributes.items()}
        return ReadableSpan(
            name=_encodable(span.name),
            context=context(span.trace_id, span.span_id),
            parent=parent,
            resource=self._resource_of(span.system),
            attributes=_encodable_values(attributes),
            links=links,
            kind=SpanKind[_KINDS.get(span.kind, "INTERNAL")],
            status=status,
            start_time=int(span.start * 1e9),
            end_time=int(span.end * 1e9),
        )


def configured_exporter(
    service: str | None, default_service: str | None = None
) -> OtlpExporter | None:
    """Return an exporter for the collector that the environment names, if there is one.

    A platform may set those variables for all its programs, so a problem is only a warning.
    """
    collector = environment.configured_collector()
    try:
        return None if collector is None else OtlpExporter(collector, service, default_service)
    except Exception as error:  # noqa: BLE001  # the SDK raises all kinds for its variables
        _logger.warning("the OTEL_* variables ask for traces, but none are sent: %s", error)
        return None


def _resource_attributes(service: str | None, default_service: str | None) -> dict[str, Any]:
    """Return the environment's resource attributes, with a `service.name` only if one is set."""
    from opentelemetry.sdk.resources import Resource  # noqa: PLC0415

    attributes: dict[str, Any] = dict(Resource.create().attributes)
    configured = str(attributes.pop("service.name"))
    if configured.partition(":")[0] == "unknown_service":
        configured = ""
    name = service or configured or default_service
    if name:
        attributes["service.name"] = name
    return attributes


def _attribute_name(name: str) -> str:
    """Prefix the name of an attribute, unless it has a namespace, as the standard ones do."""
    return name if "." in name else f"holon.{name}"


def _encodable(text: str) -> str:
    """Escape lone surrogates, which some file names have.

    One such character would make the exporter lose the whole batch of spans.
    """
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


def _encodable_values(attributes: dict[str, Any]) -> dict[str, Any]:
    strings = {name: value for name, value in attributes.items() if isinstance(value, str)}
    return attributes | {name: _encodable(text) for name, text in strings.items()}
