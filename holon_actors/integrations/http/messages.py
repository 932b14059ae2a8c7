"""Requests and responses, as every HTTP server has them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from holon_actors.integrations.content import ContentError

__all__ = [
    "BodyTooLarge",
    "BodyTooSlow",
    "CallerLeft",
    "ContentError",
    "Request",
    "Response",
    "Streamed",
]


class BodyTooLarge(Exception):
    """The body of a request is over the limit. The rest of it was not read."""


class BodyTooSlow(Exception):
    """The body of a request does not come, or only by a few bytes at a time."""


class CallerLeft(Exception):
    """The caller has closed the connection before the end of the request's body."""


@dataclass(slots=True, kw_only=True)  # not frozen: that costs a microsecond for each field
class Request:
    """A request. `read` returns its body, or raises `BodyTooLarge` or `BodyTooSlow`."""

    method: str
    path: str
    query: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)  # names in lower case
    read: Callable[[], Awaitable[bytes]]
    peer: str = ""
    prefix: str = ""  # in front of `path`, where the server is mounted in an application


class Streamed(Protocol):
    """The parts of a body, as they come."""

    def __aiter__(self) -> AsyncIterator[bytes]: ...

    async def aclose(self) -> None:
        """End what makes them."""


@dataclass(slots=True, kw_only=True)
class Response:
    """A response. A body that is an iterator is sent as it comes, and closed after that, also if
    nothing of it could be sent.
    """

    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | Streamed = b""
    instance: str = ""  # of a problem, for the log
