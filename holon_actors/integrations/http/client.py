"""A client for flows that are served over HTTP."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from holon_actors.errors import MissingExtra
from holon_actors.integrations.closing import ClosedByBlock
from holon_actors.integrations.http.errors import (
    HttpCallError,
    HttpCallTimeout,
    HttpServerUnreachable,
)
from holon_actors.integrations.http.problems import code_of
from holon_actors.runtime.trace_context import current_trace
from holon_actors.serving import Code
from holon_actors.tracer import hop
from holon_actors.typed_values.served_values import served_json

if TYPE_CHECKING:
    import aiohttp

__all__ = ["HttpClient"]

TIMEOUT_S = 30.0
_PAUSE_S = 0.2  # where the server names none
_AGAIN = (Code.OVERLOADED, Code.DRAINING, Code.KEY_IN_USE)  # the call has not begun, or goes on


class HttpClient(ClosedByBlock):
    """Calls flows at a server's address.

    A call that the server has not begun is made again until its time is over. So is one whose
    connection broke, if it has a key: then it runs once all the same. Use it as `async with
    HttpClient(url) as client:`, or call `close` in the end.
    """

    def __init__(self, url: str, *, headers: dict[str, str] | None = None) -> None:
        self._url = url.rstrip("/")
        self._headers = headers or {}
        self._session: aiohttp.ClientSession | None = None

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            try:
                import aiohttp  # noqa: PLC0415  # an extra
            except ImportError:
                raise MissingExtra("http", "HttpClient") from None
            limit = aiohttp.ClientTimeout(total=None)
            self._session = aiohttp.ClientSession(headers=self._headers, timeout=limit)
        return self._session

    async def call(
        self,
        path: str,
        data: Any = None,
        *,
        timeout: float = TIMEOUT_S,
        idempotency_key: str | None = None,
        again: bool = True,
    ) -> Any:
        """Return the result of a flow. Without `again` the call is made once, whatever comes.

        Raises `HttpCallError`, `HttpCallTimeout` and `HttpServerUnreachable`.
        """
        ends = asyncio.get_running_loop().time() + timeout
        body = served_json(data).encode()
        while True:
            left_s = ends - asyncio.get_running_loop().time()
            try:
                async with asyncio.timeout(left_s):
                    with hop(f"POST {path}", {"server": self._url}):
                        return await self._attempt(path, body, left_s, idempotency_key)
            except HttpCallError as error:
                pause_s = error.retry_after or _PAUSE_S
                if not again or error.code not in _AGAIN or left_s <= pause_s:
                    raise
            except HttpServerUnreachable:
                pause_s = _PAUSE_S
                if not again or idempotency_key is None or left_s <= pause_s:
                    raise
            except TimeoutError:
                text = f"{path}: no answer within {timeout:g} s"
                raise HttpCallTimeout(text, 0, Code.TIMED_OUT) from None
            await asyncio.sleep(pause_s)

    async def _attempt(self, path: str, body: bytes, left_s: float, key: str | None) -> Any:
        import aiohttp  # noqa: PLC0415  # an extra, which is there

        headers = {"Content-Type": "application/json", "Request-Timeout": f"{left_s:.3f}"}
        if key is not None:
            headers["Idempotency-Key"] = f'"{key}"'
        trace = current_trace.get()
        if trace is not None:
            headers |= trace.headers()
        url = f"{self._url}/{quote(path.lstrip('/'))}"
        try:
            async with self._opened().post(url, data=body, headers=headers) as response:
                content = await response.read()
                if response.ok:
                    return _value_of(path, response.status, response.content_type, content)
                raise _error_of(path, response.status, response.headers, content)
        except aiohttp.ClientError as error:
            raise HttpServerUnreachable(f"{url}: {str(error) or type(error).__name__}") from error

    async def close(self) -> None:
        """Close the connections."""
        if self._session is not None:
            await self._session.close()


def _value_of(path: str, status: int, kind: str, content: bytes) -> Any:
    """Return the result in a body. Streams have none, and neither have the pages of proxies."""
    try:
        return json.loads(content) if content else None
    except ValueError:
        text = f"{path}: the answer is not JSON, but {kind}"
        raise HttpCallError(text, status, Code.FAILED) from None


def _error_of(path: str, status: int, headers: Any, content: bytes) -> HttpCallError:
    try:
        problem = json.loads(content)
        text = str(problem["detail"])
    except (ValueError, TypeError, KeyError):
        problem, text = {}, content[:200].decode("utf-8", "replace")
    code = code_of(status, str(problem.get("type", "")))
    after = headers.get("Retry-After", "")
    kind = HttpCallTimeout if code is Code.TIMED_OUT else HttpCallError
    return kind(
        f"{path}: {text}",
        status,
        code,
        problem.get("errors", ()),
        float(after) if after.isdigit() else None,
    )
