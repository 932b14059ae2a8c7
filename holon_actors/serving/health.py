"""A small HTTP server for orchestrators: `/healthz`, `/readyz` and `/metrics`.

The server runs in a thread and therefore responds while the event loop is blocked. `/healthz`
schedules a callback on the loop, and returns 503 if the callback has not run within a second, or
while the server is starting. `/readyz` returns 503, with the reason, while the server cannot do its
work.
"""

import asyncio
import socket
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import Any

from holon_transports import EndpointInUse

from holon_actors.serving.lifecycle import STARTING

LOOP_TIMEOUT_S = 1.0
_PLAIN = "text/plain; charset=utf-8"
_METRICS = "text/plain; version=0.0.4; charset=utf-8"


class _Server(ThreadingHTTPServer):
    def server_bind(self) -> None:
        """Listen. The base class would ask the DNS for the name of this host."""
        TCPServer.server_bind(self)


class _Server6(_Server):
    address_family = socket.AF_INET6


class HealthServer:
    """Listens from `start` to `close`. Raises `EndpointInUse` if the port is taken.

    `why_not_alive` is a further reason for `/healthz` to fail, such as a blocked child process.
    """

    def __init__(
        self,
        port: int,
        *,
        why_not_ready: Callable[[], str | None],
        metrics: Callable[[], str | Awaitable[str]],
        host: str = "127.0.0.1",
        why_not_alive: Callable[[], str | None] = lambda: None,
    ) -> None:
        self._why_not_alive = why_not_alive
        self._why_not_ready = why_not_ready
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        self._asking: set[asyncio.Future[Any]] = set()  # the loop holds tasks only weakly
        outer = self

        class Handler(BaseHTTPRequestHandler):
            timeout = 10

            def do_GET(self) -> None:
                status, kind, text = outer._response_to(self.path.partition("?")[0])
                body = text.encode()
                self.send_response(status)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                with suppress(ConnectionError):  # The probe has timed out, and has hung up.
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, *_: Any) -> None:
                """Log nothing: probes come every few seconds."""

        server_class = _Server6 if ":" in host else _Server
        try:
            self._server = server_class((host, port), Handler)
        except OSError as error:
            raise EndpointInUse(_url(host, port), str(error.strerror)) from error
        self.url = _url(host, self._server.server_address[1])
        self._thread = threading.Thread(
            target=self._server.serve_forever, name="holon-health", daemon=True
        )

    def start(self) -> None:
        """Respond from now on."""
        self._thread.start()

    def close(self) -> None:
        """End the thread."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def _response_to(self, path: str) -> tuple[int, str, str]:
        if path not in ("/healthz", "/readyz", "/metrics"):
            return 404, _PLAIN, "not found; available: /healthz, /readyz and /metrics\n"
        asks = {"/healthz": self._liveness, "/readyz": self._readiness, "/metrics": self._metrics}
        text = self._on_loop(asks[path])
        if text is None:
            return 503, _PLAIN, f"the event loop has been blocked for {LOOP_TIMEOUT_S:g} s\n"
        if path == "/metrics":
            return 200, _METRICS, str(text)
        if text:
            return 503, _PLAIN, f"{text}\n"
        return 200, _PLAIN, "ok\n"

    def _liveness(self) -> str:
        """Return why the process is not alive, or "" if it is."""
        if self._why_not_ready() == STARTING:
            return STARTING
        return self._why_not_alive() or ""

    def _readiness(self) -> str:
        return " ".join((self._why_not_ready() or "").splitlines())

    def _on_loop(self, ask: Callable[[], Any]) -> Any:
        """Call `ask` on the event loop. Returns None without a result within `LOOP_TIMEOUT_S`."""
        answered = threading.Event()
        results: list[Any] = []

        def end(value: Any) -> None:
            results.append(value)
            answered.set()

        def start() -> None:
            value = ask()
            if isinstance(value, Awaitable):
                asking = asyncio.ensure_future(value)
                self._asking.add(asking)
                asking.add_done_callback(self._asking.discard)
                asking.add_done_callback(
                    lambda _: end(None if asking.cancelled() else asking.result())
                )
            else:
                end(value)

        try:
            self._loop.call_soon_threadsafe(start)
        except RuntimeError:  # the loop has been closed
            return None
        return results[0] if answered.wait(LOOP_TIMEOUT_S) else None


def _url(host: str, port: int) -> str:
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
