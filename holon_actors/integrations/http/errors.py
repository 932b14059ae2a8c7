"""Errors of calls over HTTP, as their caller gets them."""

from collections.abc import Sequence
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.serving import Code
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.integrations.http.errors.HttpCallError")
class HttpCallError(HolonError):
    """The server responded to a call with an error.

    `status` is the HTTP status, and `code` is the outcome of the call. `errors` lists the invalid
    parts of the input, each with "detail" and "pointer". `retry_after` is in seconds. `instance`
    identifies this occurrence in the server's log, or is None.

    If a flow fails because of a call to a stored actor, the problem's `type` is that of a failed
    flow, and the status gives the cause. The flow has run up to that call, so `HttpClient` does not
    retry it.

    | Error | Status | gRPC |
    |---|---|---|
    | `AskTimeout` | 504 | `DEADLINE_EXCEEDED` |
    | `ActorNotFound`, `NodeUnreachable`, `MailboxFull`, `StoreUnavailable` | 503 | `UNAVAILABLE` |
    | `KeyReused` | 422 | `INVALID_ARGUMENT` |
    | `StateUnreadable`, `PoisonMessage` | 500 | `UNKNOWN` |
    """

    def __init__(
        self,
        text: str,
        status: int,
        code: Code,
        errors: Sequence[Any] = (),
        retry_after: float | None = None,
        instance: str | None = None,
    ) -> None:
        super().__init__(text)
        self.status = status
        self.code = code
        self.errors = tuple(errors)
        self.retry_after = retry_after
        self.instance = instance


@wire_named("holon_actors.integrations.http.errors.HttpCallTimeout")
class HttpCallTimeout(HttpCallError, TimeoutError):
    """No response arrived in time. The flow may have run."""


@wire_named("holon_actors.integrations.http.errors.HttpServerUnreachable")
class HttpServerUnreachable(HolonError, ConnectionError):
    """The server was unreachable, or the connection broke before the response."""
