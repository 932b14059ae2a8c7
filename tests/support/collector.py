"""A small server that takes what a collector of OpenTelemetry takes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from typing import Any

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

__all__ = ["Collector", "collecting"]


class Collector:
    """The spans that have come, by the name of their service."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.spans: dict[str, list[Any]] = {}

    def take(self, body: bytes) -> None:
        """Add the spans of a request."""
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            names = (each.value for each in resource.resource.attributes)
            known = self.spans.setdefault(next(names).string_value, [])
            known += (span for scope in resource.scope_spans for span in scope.spans)


@contextmanager
def collecting() -> Iterator[Collector]:
    """Listen during the block."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            assert self.path == "/v1/traces"
            collector.take(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            """Say nothing."""

    server = HTTPServer(("127.0.0.1", 0), Handler)
    collector = Collector(f"http://127.0.0.1:{server.server_port}")
    thread = Thread(target=server.serve_forever)
    thread.start()
    try:
        yield collector
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
