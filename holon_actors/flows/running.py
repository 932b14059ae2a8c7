"""The call that is running: who made it, where it came from, and which engine runs it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from holon_actors.errors import Unauthenticated
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.headers import Headers
from holon_actors.util.wire_names import wire_named

__all__ = [
    "NO_ORIGIN",
    "CallInfo",
    "Origin",
    "as_caller",
    "current_call",
    "current_caller",
    "current_execution",
    "current_origin",
]


class Origin(NamedTuple):
    """What the protocol says about a call. It stays with the server that has received the call."""

    headers: Mapping[str, str]  # names in lower case
    peer: str | None = None
    key: bytes | None = None
    timestamp_ms: int | None = None  # since 1970


NO_ORIGIN = Origin({})
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# The `Execution` whose flow is running in this context. Flows know no engine, and use only
# `execution.host.resources` and `execution.host.shared_runs`.
current_execution: ContextVar[Any] = ContextVar("holon_current_execution", default=None)

current_caller: ContextVar[str | None] = ContextVar("holon_caller", default=None)
current_origin: ContextVar[Origin] = ContextVar("holon_origin", default=NO_ORIGIN)


@wire_named("holon.CallInfo")
@dataclass(frozen=True, slots=True)
class CallInfo:
    """What is known about the running call. `current_call()` returns it."""

    _caller: str | None
    _origin: Origin = field(default=NO_ORIGIN, repr=False)

    @property
    def caller(self) -> str:
        """The identity of the caller. Raises `Unauthenticated` if there is none, and in a batch
        whose callers have different identities.
        """
        if self._caller is None:
            raise Unauthenticated("the call has no authenticated caller, or is a batch of several")
        return self._caller

    @property
    def headers(self) -> Mapping[str, str]:
        """The HTTP headers, the gRPC metadata or the headers of a consumed record, by their names
        in any case. Empty in a direct call, a mesh call and a job.
        """
        return Headers(self._origin.headers)

    @property
    def peer(self) -> str | None:
        """The IP address of an HTTP or gRPC client, or None."""
        return self._origin.peer

    @property
    def key(self) -> bytes | None:
        """The key of a consumed record, or None."""
        return self._origin.key

    @property
    def timestamp(self) -> datetime | None:
        """The time of a consumed record, in UTC, or None."""
        since_1970 = self._origin.timestamp_ms
        try:
            return None if since_1970 is None else _EPOCH + timedelta(milliseconds=since_1970)
        except OverflowError:  # a producer may choose any number
            return None


def current_call() -> CallInfo:
    """Return what is known about the running call. It works in any stage and isolation."""
    return CallInfo(current_caller.get(), current_origin.get())


@contextmanager
def as_caller(identity: str) -> Iterator[None]:
    """Make the calls within a `with` block in the name of `identity`."""
    require("as_caller(identity)", identity, _is_name(identity), "a name")
    token = current_caller.set(identity)
    try:
        yield
    finally:
        current_caller.reset(token)


def _is_name(value: object) -> bool:
    return isinstance(value, str) and bool(value)
