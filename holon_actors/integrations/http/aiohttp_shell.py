"""Carries requests of aiohttp to the application, and its responses back."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import HttpVersion11, web

from holon_actors.integrations.http.body_reading import Limits, read_within
from holon_actors.integrations.http.messages import ContentError, Request, Response, Streamed

__all__ = ["handler_of"]

Answer = Callable[[Request], Awaitable[Response]]


def handler_of(
    answer: Answer, limits: Limits, *, is_routed: bool = True
) -> Callable[[Any], Awaitable[Any]]:
    """Return a handler for all requests of an application, or of a server without a router."""

    async def handle(request: web.Request) -> web.StreamResponse:
        async def read() -> bytes:
            limits.check_size(request.content_length or 0)
            if not is_routed and "expect" in request.headers:
                await _ask_for_body(request)
            return await _read(request, limits)

        path, prefix = request.path, ""
        if is_routed:  # below the path where it is mounted
            below = f"/{request.match_info['path']}"
            path, prefix = below, path.removesuffix(below)
        response = await answer(
            Request(
                method=request.method,
                path=path,
                query="" if request.method == "POST" else request.rel_url.raw_query_string,
                headers=request.headers,  # which finds names in any case
                read=read,
                peer=request.remote or "",
                prefix=prefix,
            )
        )
        if not isinstance(response.body, bytes):
            return await _stream(request, response, response.body)
        made = web.Response(status=response.status, headers=response.headers, body=response.body)
        if "Connection" in response.headers:
            made.force_close()  # the header alone would leave the connection open on this side
        return made

    return handle


async def _stream(request: web.Request, response: Response, body: Streamed) -> web.StreamResponse:
    try:
        streaming = web.StreamResponse(status=response.status, headers=response.headers)
        if "Connection" in response.headers:
            streaming.force_close()
        await streaming.prepare(request)
        async for chunk in body:
            await streaming.write(chunk)
        await streaming.write_eof()
        return streaming
    finally:
        await body.aclose()


async def _ask_for_body(request: web.Request) -> None:
    """Answer `Expect: 100-continue`, as the router of an application does."""
    if request.version == HttpVersion11 and request.headers["expect"].lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        request.writer.output_size = 0  # the response has not begun


async def _read(request: web.Request, limits: Limits) -> bytes:
    """Return the body, and read no more than the limit."""
    content = request.content
    try:
        if content.is_eof():  # all has come with the headers, as usual
            body = content.read_nowait()
            limits.check_size(len(body))  # it was compressed
            return body
        return await read_within(limits, content.iter_any())
    except web.RequestPayloadError as error:
        raise ContentError(f"the body is malformed: {error}") from None
