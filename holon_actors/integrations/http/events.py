"""Streams of flows that are generators: server-sent events, or a line of JSON for each item.

The first item decides the status: an error before it is an ordinary problem. A later error is the
last event, or the last line, and the stream ends.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Self

from holon_actors.integrations.http.content import JSON
from holon_actors.integrations.http.messages import Response
from holon_actors.integrations.http.problems import problem_of
from holon_actors.serving import Answer, Call, Code, FlowServer

__all__ = ["event_stream"]

Frame = Callable[[str, bytes], bytes]
ALIVE_S = 15.0  # between two signs of life: proxies end connections that are silent for a minute
# They end a line for some readers, such as `str.splitlines`, and JSON allows them in a text.
_BREAKS = {text.encode(): f"\\u{ord(text):04x}".encode() for text in "\x85\u2028\u2029"}


def _sse(event: str, data: bytes) -> bytes:
    named = f"event: {event}\n" if event != "item" else ""
    return b"%bdata: %b\n\n" % (named.encode(), data)


def _line(event: str, data: bytes) -> bytes:
    for text, escaped in _BREAKS.items():
        data = data.replace(text, escaped)
    return data + b"\n"


async def event_stream(
    server: FlowServer, call: Call, accept: str, names: Sequence[str] | None = None
) -> Response:
    """Run a generator, and return a response whose body has its items. `names` are its parameters,
    if it has several.
    """
    as_events = "event-stream" in accept
    items = _Items(server, call, _sse if as_events else _line)
    first = await items.begin()
    if first.code is not Code.OK:
        return problem_of(first, call.flow, sent=call.input, names=names)
    kind = "text/event-stream" if as_events else "application/x-ndjson"
    headers = {"Content-Type": kind, "Cache-Control": "no-store", "X-Accel-Buffering": "no"}
    return Response(status=200, headers=headers, body=items)


class _Items:
    """The body of a stream. `aclose` ends its flow."""

    def __init__(self, server: FlowServer, call: Call, frame: Frame) -> None:
        self._flow = call.flow
        self._frame = frame
        self._item: bytes | None = None  # that the flow has made, and nobody has read
        self._changed = asyncio.Event()  # there is an item, or no more will come
        self._taken = asyncio.Event()
        self._ended = False
        self._answering = asyncio.get_running_loop().create_task(server.answer(call, self._put))
        self._answering.add_done_callback(lambda _: self._changed.set())

    async def _put(self, item: Any) -> None:
        """Take an item of the flow. One without a JSON form is an error of the flow."""
        framed = self._frame("item", JSON.write(item))
        while self._item is not None:  # a slow reader holds up the flow
            self._taken.clear()
            await self._taken.wait()
        self._item = framed
        self._changed.set()

    async def begin(self) -> Answer:
        """Wait for the first item, or for the answer if there is none."""
        try:
            await self._wait(None)
        except BaseException:
            await self.aclose()
            raise
        return Answer(Code.OK) if self._item is not None else self._answering.result()

    async def _wait(self, timeout: float | None) -> None:
        """Wait for an item, or for the end. Raises `TimeoutError`."""
        async with asyncio.timeout(timeout):
            while self._item is None and not self._answering.done():
                self._changed.clear()
                await self._changed.wait()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if self._ended:
            raise StopAsyncIteration
        try:
            await self._wait(ALIVE_S if self._frame is _sse else None)
        except TimeoutError:
            return b":\n\n"  # a comment, which readers ignore
        if self._item is not None:
            found, self._item = self._item, None
            self._taken.set()
            return found
        self._ended = True
        answer = self._answering.result()
        if answer.code is not Code.OK:
            failed = problem_of(answer, self._flow)
            assert isinstance(failed.body, bytes)
            return self._frame("error", failed.body)
        if self._frame is _sse:
            return self._frame("end", b"null")
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """End the flow, if its reader has left before it."""
        self._answering.cancel()
