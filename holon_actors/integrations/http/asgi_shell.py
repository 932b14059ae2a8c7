"""Connects ASGI servers, such as Uvicorn, to Holon's HTTP application.

It turns an ASGI scope into a `messages.Request`, and sends the `messages.Response` back. ASGI
reports a caller that has left only as a message, so a second task waits for that message and
cancels the response.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import copy_context
from typing import Any
from urllib.parse import unquote

from holon_actors.integrations.http.body_reading import BodyLimits, pass_within
from holon_actors.integrations.http.messages import CallerLeft, Request, Response, Take
from holon_actors.util.headers import joined
from holon_actors.util.loops.eager_tasks import steps_in

Answer = Callable[[Request], Awaitable[Response]]
Receive = Callable[[], Awaitable[dict[str, Any]]]
Send = Callable[[dict[str, Any]], Awaitable[None]]
Stop = Callable[[], Awaitable[None]]


def asgi_app(
    answer: Answer, limits: BodyLimits, stop: Stop, start: Stop | None = None
) -> Callable[..., Awaitable[None]]:
    """Return an ASGI application.

    `start` and `stop` are awaited at the lifespan events. An application that is mounted in another
    gets no such events, and works without them.
    """

    async def app(scope: dict[str, Any], receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await _serve_lifespan(receive, send, stop, start)
        elif scope["type"] == "http":
            await _Exchange(scope, receive, send, limits).run(answer)
        elif scope["type"] == "websocket":
            await receive()
            await send({"type": "websocket.close"})

    return app


async def _serve_lifespan(receive: Receive, send: Send, stop: Stop, start: Stop | None) -> None:
    """Handle the lifespan events, until the shutdown."""
    while True:
        event = (await receive())["type"]
        if event == "lifespan.shutdown":
            await stop()
        elif start is not None:
            try:
                await start()
            except Exception as error:
                # ASGI servers take an exception alone to mean that lifespan is not supported.
                await send({"type": "lifespan.startup.failed", "message": str(error)})
                raise
        await send({"type": f"{event}.complete"})
        if event == "lifespan.shutdown":
            return


class _Exchange:
    """A request and its response. A caller that leaves cancels the response."""

    def __init__(
        self, scope: dict[str, Any], receive: Receive, send: Send, limits: BodyLimits
    ) -> None:
        self._scope = scope
        self._receive = receive
        self._server_send = send
        self._server_context = copy_context()
        self._limits = limits
        self._headers = joined(
            (name.decode("latin-1"), value.decode("utf-8", "surrogateescape"))
            for name, value in scope["headers"]
        )
        # Set once the body is read. The only message that can follow says that the caller has left.
        self._is_read = asyncio.Event()

    async def run(self, answer: Answer) -> None:
        """Serve the request."""
        scope = self._scope
        root = scope.get("root_path", "")
        peer, *_ = scope.get("client") or ("",)
        query = scope.get("query_string", b"").decode("utf-8", "surrogateescape")
        request = self._request = Request(
            method=scope["method"],
            path=scope["path"],
            raw_path=_raw_path_of(scope),
            query=query,
            headers=self._headers,
            read=self._read,
            feed=self._feed,
            peer=peer,
            prefix=root,
            scheme=scope.get("scheme", "http"),
            is_mounted=True,
        )
        if root and f"{request.path}/".startswith(f"{root.rstrip('/')}/"):
            request.remove_prefix(root.rstrip("/"))
        self._has_no_body = request.method in ("GET", "HEAD", "OPTIONS")
        if self._has_no_body:
            self._is_read.set()
        loop = asyncio.get_running_loop()
        answering = loop.create_task(self._respond(request, answer))
        disconnect_watch = loop.create_task(self._cancel_when_caller_leaves(answering))
        try:
            await answering
        except asyncio.CancelledError:
            task = asyncio.current_task()
            # Swallow the cancellation only if it came from the caller's disconnect.
            is_cancelled_itself = task is not None and task.cancelling()
            if is_cancelled_itself or not disconnect_watch.done():
                raise
        finally:
            answering.cancel()
            disconnect_watch.cancel()

    async def _read(self) -> bytes:
        pieces: list[bytes] = []
        await self._feed(pieces.append)
        return b"".join(pieces)

    async def _feed(self, take: Take) -> None:
        if self._has_no_body:
            return
        limits = self._request.limits or self._limits
        limits.check_size(_length_of(self._headers))
        await pass_within(limits, self._chunks(), take, self._headers.get("content-encoding", ""))
        self._is_read.set()

    async def _chunks(self) -> AsyncIterator[bytes]:
        """Yield the parts of the body, as they come."""
        more = True
        while more:
            message = await self._receive()
            if message["type"] == "http.disconnect":
                raise CallerLeft
            more = message.get("more_body", False)
            yield message.get("body", b"")

    async def _cancel_when_caller_leaves(self, answering: asyncio.Task[None]) -> None:
        """Cancel the response once the caller has left."""
        await self._is_read.wait()
        while (await self._receive())["type"] != "http.disconnect":
            pass
        answering.cancel()

    async def _respond(self, request: Request, answer: Answer) -> None:
        try:
            response = await answer(request)
        except CallerLeft:
            return
        body = response.body
        if isinstance(body, bytes):
            await self._start(response, len(body))
            content = b"" if request.method == "HEAD" else body
            await self._send({"type": "http.response.body", "body": content})
            return
        try:
            await self._start(response)
            async for chunk in body:
                await self._send({"type": "http.response.body", "body": chunk, "more_body": True})
            await self._send({"type": "http.response.body", "body": b""})
        except ConnectionError:  # The reader has left, which is no fault of the server.
            pass
        finally:
            await body.aclose()

    async def _send(self, message: dict[str, Any]) -> None:
        """Send without the context variables that the call has set. Uvicorn starts the next request
        of a connection from within `send`, and that request would inherit them.
        """

        # The server may return any awaitable, and `steps_in` needs a coroutine.
        async def send() -> None:
            await self._server_send(message)

        await steps_in(self._server_context, send())

    async def _start(self, response: Response, length: int | None = None) -> None:
        """Send the status and the headers. `length` is None for a streamed body."""
        lines = response.lines() if response.cookies else response.headers.items()
        headers = [
            (name.lower().encode("latin-1"), value.encode("utf-8", "replace"))
            for name, value in lines
            # HTTP/2 forbids the header `Connection`.
            if name != "Connection" or self._scope.get("http_version", "1.1").startswith("1")
        ]
        if length is not None and response.status not in (204, 304):
            headers.append((b"content-length", str(length).encode()))
        start = {"type": "http.response.start", "status": response.status, "headers": headers}
        await self._send(start)


def _raw_path_of(scope: dict[str, Any]) -> str:
    """Return the path as it was sent, or nothing if a middleware has changed the decoded one."""
    raw_bytes, _, _ = (scope.get("raw_path") or b"").partition(b"?")
    raw = raw_bytes.decode("utf-8", "replace")
    return raw if unquote(raw) == scope["path"] else ""


def _length_of(headers: dict[str, str]) -> int:
    """Return the `Content-Length`, or 0 if it is missing or invalid."""
    text = headers.get("content-length", "")
    is_number = text.isascii() and text.isdigit() and len(text) < 20
    return int(text) if is_number else 0
