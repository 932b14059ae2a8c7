"""What the context of a gRPC call says about its caller, and the checks that admit one."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import lru_cache
from typing import Any, NoReturn
from urllib.parse import unquote

import grpc
from grpc_health.v1 import health
from grpc_reflection.v1alpha import reflection

from holon_actors.flows.running import Origin
from holon_actors.serving.bearer_tokens import BearerTokens
from holon_actors.util.headers import joined

__all__ = ["GuardedReflection", "TokenCheck", "certificate_of", "origin_of"]

_OPEN = f"/{health.SERVICE_NAME}/"  # probes have no tokens
_ALTERNATIVE_NAMES = {
    "peer_dns": "DNS",
    "peer_email": "email",
    "peer_ip": "IP Address",
    "peer_uri": "URI",
}


def origin_of(context: grpc.aio.ServicerContext) -> Origin:
    """Return the metadata and the address of a caller."""
    pairs = context.invocation_metadata() or ()
    metadata = dict(pairs)
    return Origin(metadata if len(metadata) == len(pairs) else joined(pairs), _host(context.peer()))


@lru_cache(maxsize=1024)
def _host(peer: str) -> str:
    """Return the address in a text such as "ipv4:127.0.0.1:5000"."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


def certificate_of(context: grpc.aio.ServicerContext) -> dict[str, Any] | None:
    """Return the names in a verified client certificate, in the form that `ssl` has, or None."""
    facts = {name: [*map(_text, values)] for name, values in context.auth_context().items()}
    if "x509_pem_cert" not in facts:
        return None
    names = ((kind, facts.get(fact, ())) for fact, kind in _ALTERNATIVE_NAMES.items())
    return {
        "subject": tuple((("commonName", each),) for each in facts.get("x509_common_name", ())),
        "subjectAltName": tuple((kind, each) for kind, found in names for each in found),
    }


def _text(value: bytes) -> str:
    return value.decode("utf-8", "replace")


class GuardedReflection(reflection.aio.ReflectionServicer):  # type: ignore[misc]  # grpc has no types
    """Describes the service to the callers for whom `admit(context)` returns."""

    def __init__(
        self, names: tuple[str, ...], pool: Any, admit: Callable[[Any], Awaitable[None]]
    ) -> None:
        super().__init__(names, pool=pool)
        self._admit = admit

    async def ServerReflectionInfo(self, requests: Any, context: Any) -> AsyncIterator[Any]:  # noqa: N802
        """Answer the requests of a client."""
        await self._admit(context)
        async for response in super().ServerReflectionInfo(requests, context):
            yield response


class TokenCheck(grpc.aio.ServerInterceptor):  # type: ignore[misc]  # grpc has no types
    """Looks at the metadata of each call before its method is found."""

    def __init__(self, tokens: BearerTokens, on_refusal: Callable[[str], None]) -> None:
        self._tokens = tokens
        self._on_refusal = on_refusal  # takes the path of the method

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler]],
        details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler:
        """Return the handler of the call, or one that refuses it."""
        sent: dict[str, Any] = dict(details.invocation_metadata or ())
        if details.method.startswith(_OPEN) or self._tokens.accept(sent.get("authorization", "")):
            return await continuation(details)
        self._on_refusal(details.method)
        return _REFUSAL


async def _refuse(_: Any, context: grpc.aio.ServicerContext) -> NoReturn:
    await context.abort(grpc.StatusCode.UNAUTHENTICATED, "a valid bearer token is required")
    raise AssertionError  # `abort` has raised


_REFUSAL = grpc.stream_stream_rpc_method_handler(_refuse)
