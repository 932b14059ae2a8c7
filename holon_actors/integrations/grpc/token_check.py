"""Refuses calls without a bearer token."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

import grpc
from grpc_health.v1 import health

from holon_actors.serving.bearer_tokens import BearerTokens

__all__ = ["TokenCheck"]

_OPEN = f"/{health.SERVICE_NAME}/"  # probes have no tokens


class TokenCheck(grpc.aio.ServerInterceptor):  # type: ignore[misc]  # grpc has no types
    """Looks at the metadata of each call before its method is found."""

    def __init__(self, tokens: BearerTokens) -> None:
        self._tokens = tokens

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler]],
        details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler:
        """Return the handler of the call, or one that refuses it."""
        sent: dict[str, Any] = dict(details.invocation_metadata or ())
        if details.method.startswith(_OPEN) or self._tokens.accept(sent.get("authorization", "")):
            return await continuation(details)
        return _REFUSAL


async def _refuse(_: Any, context: grpc.aio.ServicerContext) -> NoReturn:
    await context.abort(grpc.StatusCode.UNAUTHENTICATED, "a bearer token is needed")
    raise AssertionError  # `abort` has raised


_REFUSAL = grpc.stream_stream_rpc_method_handler(_refuse)
