"""A small server that takes what a collector of OpenTelemetry takes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
        self.resources: dict[str, dict[str, str]] = {}
        self.requests: list[Any] = []  # the headers of each

    def take(self, body: bytes) -> None:
        """Add the spans of a request."""
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            found = {each.key: each.value.string_value for each in resource.resource.attributes}
            self.resources[found["service.name"]] = found
            known = self.spans.setdefault(found["service.name"], [])
            known += (span for scope in resource.scope_spans for span in scope.spans)


@contextmanager
def collecting(
    path: str = "/v1/traces", take: Callable[[bytes], None] | None = None
) -> Iterator[Collector]:
    """Listen during the block. With `take`, that gets each body, and nothing is kept."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            assert self.path == path
            if take is None:
                collector.requests.append(self.headers)
            (take or collector.take)(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            """Say nothing."""

    server = HTTPServer(("127.0.0.1", 0), Handler)
    collector = Collector(f"http://127.0.0.1:{server.server_port}")
    thread = Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield collector
    finally:
        server.shutdown()
        thread.join()
        server.server_close()
