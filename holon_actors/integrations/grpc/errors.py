"""Errors of calls over gRPC, as their caller gets them."""

from holon_actors.errors import HolonError
from holon_actors.serving import Code
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.integrations.grpc.errors.GrpcCallError")
class GrpcCallError(HolonError):
    """A gRPC call failed. `code` is the outcome of the call; `retry_after` is in seconds. `status`
    is the name of the gRPC status, such as "NOT_FOUND", or None if the call was not sent.

    | Status | Meaning |
    |---|---|
    | `INVALID_ARGUMENT` | The input is invalid. The details name the field. |
    | `UNAUTHENTICATED`, `NOT_FOUND` and others | The call was rejected. |
    | `RESOURCE_EXHAUSTED` | The server is overloaded, and did not start the call. |
    | `UNAVAILABLE` | The server is shutting down, and did not start the call. |
    | `DEADLINE_EXCEEDED` | The call timed out. |
    | `ABORTED` | A call with the same idempotency key is in flight, or its outcome is unknown. |
    | `UNKNOWN` | The flow failed. Its exception is in the server's log. |

    gRPC itself also reports `UNAVAILABLE` when the connection breaks, and the flow may have run in
    that case. `GrpcClient` tells the two apart: it raises `GrpcServerUnreachable` for a broken
    connection. It does not retry calls.
    """

    def __init__(
        self, text: str, code: Code, retry_after: float | None = None, status: str | None = None
    ) -> None:
        super().__init__(text)
        self.code = code
        self.retry_after = retry_after
        self.status = status


@wire_named("holon_actors.integrations.grpc.errors.GrpcCallTimeout")
class GrpcCallTimeout(GrpcCallError, TimeoutError):
    """No response arrived in time. The flow may have run."""


@wire_named("holon_actors.integrations.grpc.errors.GrpcServerUnreachable")
class GrpcServerUnreachable(GrpcCallError, ConnectionError):
    """The server was unreachable, or the connection broke before the response. The flow may have
    run.
    """
