"""Errors of calls over gRPC, as their caller gets them."""

from __future__ import annotations

from holon_actors.errors import HolonError
from holon_actors.serving import Code

__all__ = ["GrpcCallError", "GrpcCallTimeout", "GrpcServerUnreachable"]


class GrpcCallError(HolonError):
    """A call over gRPC has no result. `code` says what became of it; `retry_after` is in
    seconds.
    """

    def __init__(self, text: str, code: Code, retry_after: float | None = None) -> None:
        super().__init__(text)
        self.code = code
        self.retry_after = retry_after


class GrpcCallTimeout(GrpcCallError, TimeoutError):
    """There was no answer in time. The flow may have run."""


class GrpcServerUnreachable(GrpcCallError, ConnectionError):
    """The server could not be reached, or the connection broke before the answer. The flow may
    have run.
    """
