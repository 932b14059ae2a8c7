"""The call that is running: who made it, and which engine runs it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from holon_actors.errors import Unauthenticated
from holon_actors.typed_values.setting_checks import require
from holon_actors.util.wire_names import wire_named

__all__ = ["CallInfo", "as_caller", "current_call", "current_caller", "current_execution"]

# The `Execution` whose flow is running in this context. Flows know no engine, and use only
# `execution.host.resources` and `execution.host.shared_runs`.
current_execution: ContextVar[Any] = ContextVar("holon_current_execution", default=None)

current_caller: ContextVar[str | None] = ContextVar("holon_caller", default=None)


@wire_named("holon.CallInfo")
@dataclass(frozen=True, slots=True)
class CallInfo:
    """What is known about the running call. `current_call()` returns it."""

    _caller: str | None

    @property
    def caller(self) -> str:
        """The identity of the caller. Raises `Unauthenticated` if there is none, and in a batch
        whose callers have different identities.
        """
        if self._caller is None:
            raise Unauthenticated("the call has no authenticated caller")
        return self._caller


def current_call() -> CallInfo:
    """Return what is known about the running call. It works in any stage and isolation."""
    return CallInfo(current_caller.get())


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
