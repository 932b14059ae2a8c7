"""The context variables that say who has made the running call, and whether it still runs.

Both actors and flows need them, and neither may import the other.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from holon_actors.flows.running import Origin
    from holon_actors.util.identity_loan import IdentityLoan


class ChosenCaller(NamedTuple):
    """A caller from `as_caller`. The program has chosen it, so a system or an engine keeps it."""

    name: str


class _WorkerCall:
    """A call in a worker process, which has no engine and so no execution."""

    is_running = True


# Read these two with `get_caller` and `get_origin` of `flows/running.py`, which follow a loan.
current_caller: ContextVar[str | ChosenCaller | IdentityLoan | None] = ContextVar(
    "holon_caller", default=None
)
current_origin: ContextVar[Origin | IdentityLoan | None] = ContextVar("holon_origin", default=None)

# The `Execution` whose flow is running in this context. It is typed `Any` because flows must not
# import the engine.
current_execution: ContextVar[Any] = ContextVar("holon_current_execution", default=None)
current_worker_call: ContextVar[_WorkerCall | None] = ContextVar("holon_worker_call", default=None)


@contextmanager
def mark_worker_call() -> Iterator[None]:
    """Make the block count as one call, in a worker process."""
    call = _WorkerCall()
    current_worker_call.set(call)
    try:
        yield
    finally:
        call.is_running = False
