"""Errors of calls over HTTP, as their caller gets them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.serving import Code
from holon_actors.util.wire_names import wire_named

__all__ = ["HttpCallError", "HttpCallTimeout", "HttpServerUnreachable"]


@wire_named("holon_actors.integrations.http.errors.HttpCallError")
class HttpCallError(HolonError):
    """A server answered a call with a problem.

    `status` is that of HTTP, and `code` says what became of the call. `errors` has the places of
    the input that do not fit, each with "detail" and "pointer". `retry_after` is in seconds.
    `instance` names this occurrence in the server's log, or is None.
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
    """There was no answer in time. The flow may have run."""


@wire_named("holon_actors.integrations.http.errors.HttpServerUnreachable")
class HttpServerUnreachable(HolonError, ConnectionError):
    """The server could not be reached, or the connection broke before the answer."""
