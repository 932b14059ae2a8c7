"""The handlers of a gRPC server: each translates the calls of one flow."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NoReturn

import grpc
from google.protobuf import descriptor_pool, struct_pb2
from google.protobuf.message import DecodeError, EncodeError
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection, reflection_pb2
from grpc_status import rpc_status

from holon_actors.flows import FlowInputError
from holon_actors.integrations.grpc.descriptors import file_of, methods_of, split_name
from holon_actors.integrations.grpc.forms import Form
from holon_actors.integrations.grpc.misfits import Misfit
from holon_actors.integrations.grpc.requests import RequestFields
from holon_actors.integrations.grpc.statuses import status_of
from holon_actors.serving import Answer, Call, Catalog, Code, FlowServer, ServedFlow
from holon_actors.serving.bearer_tokens import BearerTokens
from holon_actors.trace_context import TraceContext

__all__ = ["Methods"]

_KEY_MAX = 255  # characters of an idempotency key
_BUILT_IN = (struct_pb2, health_pb2, reflection_pb2)

_log = logging.getLogger("holon_actors")

_OPEN = f"/{health.SERVICE_NAME}/"  # probes have no tokens


class Methods:
    """The service of a catalog, with its health and its description for clients."""

    def __init__(self, service: str, catalog: Catalog) -> None:
        self.service = service
        self._package = split_name(service)[0]
        self._flows = methods_of(catalog)
        file, self._nullable = file_of(service, self._flows)
        self._pool = descriptor_pool.DescriptorPool()  # its own: two servers may have one name
        for module in _BUILT_IN:
            self._pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
        self._pool.AddSerializedFile(file.SerializeToString())
        self._health = health.aio.HealthServicer()

    def server(self, flows: FlowServer, max_body: int, tokens: BearerTokens) -> grpc.aio.Server:
        """Return a server that does not listen yet."""
        made = grpc.aio.server(
            interceptors=[TokenCheck(tokens)] if tokens else None,
            options=[
                ("grpc.max_receive_message_length", max_body),
                ("grpc.so_reuseport", 0),  # else two servers could have one port
            ],
        )
        handlers = {
            name: self._handler(name, served, flows, made) for name, served in self._flows.items()
        }
        generic = grpc.method_handlers_generic_handler(self.service, handlers)
        made.add_generic_rpc_handlers((generic,))
        health_pb2_grpc.add_HealthServicer_to_server(self._health, made)
        names = (self.service, reflection.SERVICE_NAME, health.SERVICE_NAME)
        reflection.enable_server_reflection(names, made, pool=self._pool)
        return made

    async def become_ready(self) -> None:
        """Tell health checks that calls are taken."""
        await self._health.set(self.service, health_pb2.HealthCheckResponse.SERVING)

    async def become_unready(self) -> None:
        """Tell health checks, once and for all, that no new calls are taken."""
        await self._health.enter_graceful_shutdown()

    def _handler(
        self, name: str, served: ServedFlow, flows: FlowServer, server: grpc.aio.Server
    ) -> Any:
        described = self._pool.FindMessageTypeByName
        request = Form(described(f"{self._package}.{name}Request"), self._nullable)
        reply = Form(described(f"{self._package}.{name}Reply"))
        method = _Method(served, flows, request, reply)
        method.server = server
        if served.streams:
            return grpc.unary_stream_rpc_method_handler(method.stream)
        return grpc.unary_unary_rpc_method_handler(method.call)


class _Method:
    """Handles the calls of one flow. Messages come and leave as bytes, so that a malformed one
    gets the answer that any other wrong input gets.
    """

    def __init__(self, served: ServedFlow, flows: FlowServer, request: Form, reply: Form) -> None:
        self._served = served
        self._flows = flows
        self._request = request
        self._reply = reply
        self._fields = RequestFields.of(served)
        self.server: Any = None  # it would end with the last reference to it

    async def call(self, data: bytes, context: grpc.aio.ServicerContext) -> bytes:
        """Answer a call that has one result."""
        answer = await self._answer(data, context, None)
        if answer.code is Code.OK:
            try:
                return self._encoded(answer.value)
            except Misfit as error:
                answer = Answer(Code.FAILED, error=error)
        await self._abort(answer, context)
        raise AssertionError  # `abort` has raised

    async def stream(self, data: bytes, context: grpc.aio.ServicerContext) -> None:
        """Answer a call of a generator. Its next item is asked for when this one was taken."""

        async def put(item: Any) -> None:
            await context.write(self._encoded(item))

        answer = await self._answer(data, context, put)
        if answer.code is not Code.OK:
            await self._abort(answer, context)

    async def _answer(
        self,
        data: bytes,
        context: grpc.aio.ServicerContext,
        put: Callable[[Any], Awaitable[None]] | None,
    ) -> Answer:
        try:
            call = self._call_of(data, context)
        except FlowInputError as error:
            return Answer(Code.INVALID_INPUT, error=error)
        if put is None and call.idempotency_key is None:
            return await self._begun(call)
        if put is None:
            call.convert = self._as_replied
        return await self._flows.answer(call, put)

    async def _begun(self, call: Call) -> Answer:
        """Return what `FlowServer.answer` would, sooner."""
        answered: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()

        def end(answer: Answer) -> None:
            if not answered.done():  # the caller has left
                answered.set_result(answer)

        execution = self._flows.begin(call, end)
        if answered.done():
            return answered.result()
        try:
            return await answered
        except asyncio.CancelledError:
            if execution is not None:
                execution.cancel()
            raise

    def _call_of(self, data: bytes, context: grpc.aio.ServicerContext) -> Call:
        served = self._served
        try:
            message = self._request.message.FromString(data)
        except DecodeError:
            reason = "the message is malformed, or nested too deeply"
            raise FlowInputError(served.name, None, reason) from None
        metadata: Mapping[str, Any] = dict(context.invocation_metadata() or ())
        key = metadata.get("idempotency-key")
        if key is not None and len(key) not in range(1, _KEY_MAX + 1):
            reason = f"an idempotency-key must have 1 to {_KEY_MAX} characters"
            raise FlowInputError(served.name, None, reason)
        return Call(
            flow=served.name,
            version=served.version,
            input=self._fields.input_of(self._request.read(message), is_kept=key is not None),
            timeout=context.time_remaining(),
            idempotency_key=key,
            trace=TraceContext.from_headers(metadata),
            baggage=metadata.get("baggage", ""),
        )

    def _as_replied(self, result: Any) -> Any:
        """Return a result as its reply has it. Its JSON form would lose some values."""
        try:
            return self._reply.read(self._reply.write_only("result", result))["result"]
        except Misfit:
            return result  # `_encoded` tells each caller

    def _encoded(self, result: Any) -> bytes:
        """Return the reply with a result. Raises `Misfit`."""
        message = self._reply.write_only("result", result)
        try:
            return bytes(message.SerializeToString())
        except EncodeError:
            raise Misfit("too large for a message", ("result",)) from None

    async def _abort(self, answer: Answer, context: grpc.aio.ServicerContext) -> None:
        if answer.code is Code.FAILED:
            _log.error("flow %r failed", self._served.name, exc_info=answer.error)
        status = status_of(answer, self._served.name)
        await context.abort_with_status(rpc_status.to_status(status))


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
    await context.abort(grpc.StatusCode.UNAUTHENTICATED, "a valid bearer token is required")
    raise AssertionError  # `abort` has raised


_REFUSAL = grpc.stream_stream_rpc_method_handler(_refuse)
