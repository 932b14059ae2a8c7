"""Keeps the identity of a call out of an actor system or an engine that outlasts the call.

The *identity* is who has made the call, and its origin, which has the headers. Both are in context
variables. A system or an engine copies the context in which it starts, so one that a request starts
would act as that request's caller for all later ones.

Such a part therefore starts with an `IdentityLoan` in both variables. The loan is empty until a
call enters the part, and again after that call has ended. Every task, thread and actor of the part
has its own copy of the context, but all copies refer to the one loan.
"""

from __future__ import annotations

from asyncio import Task, current_task
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from holon_actors.util.call_identity import (
    ChosenCaller,
    current_caller,
    current_execution,
    current_origin,
    current_worker_call,
)

if TYPE_CHECKING:
    from holon_actors.flows.running import Origin


class _Lender:
    """The call that is running when this object is made: its identity, and how long it lasts."""

    def __init__(self) -> None:
        self.caller = current_caller.get()
        self.origin = current_origin.get()
        self._worker_call = current_worker_call.get()
        self._execution = execution = current_execution.get()
        # An inline flow runs within a task of its server, which goes on to serve other callers.
        is_inline = self._is_executing() and execution.isolation == "inline"
        self._task = None if is_inline else _find_task()

    def _is_executing(self) -> bool:
        execution = self._execution
        # An execution that is done but still has a grant is cleaning up after a cancellation.
        return execution is not None and (not execution.done() or execution.grant is not None)

    @property
    def is_active(self) -> bool:
        if isinstance(self.origin, IdentityLoan) and not isinstance(self.caller, str):
            return True  # The identity is itself lent, and ends with that outer loan.
        if self._is_executing():
            return True
        if self._worker_call is not None and self._worker_call.is_running:
            return True
        return self._task is not None and not self._task.done()


def _find_task() -> Task[object] | None:
    try:
        return current_task()
    except RuntimeError:  # This thread has no event loop.
        return None


def _has_call_identity() -> bool:
    return current_origin.get() is not None or isinstance(current_caller.get(), str | IdentityLoan)


class IdentityLoan:
    """The identity that a system or an engine has from the call that has entered it."""

    def __init__(self) -> None:
        self._lender: _Lender | None = None

    def lend(self) -> None:
        """Lend the running call's identity, until that call and the current task have both ended.
        Only the first call that does so counts.
        """
        if self._lender is None and _has_call_identity() and current_origin.get() is not self:
            self._lender = _Lender()

    @contextmanager
    def replace_identity(self) -> Iterator[None]:
        """Put this loan in place of the running call's identity, for the block."""
        with ExitStack() as stack:
            if _has_call_identity():
                stack.callback(current_origin.reset, current_origin.set(self))
                if not isinstance(current_caller.get(), ChosenCaller):
                    stack.callback(current_caller.reset, current_caller.set(self))
            yield

    @property
    def name(self) -> str | None:
        """The name of the caller, or None while the loan is empty."""
        if self._lender is None or not self._lender.is_active:
            return None
        caller = self._lender.caller
        return caller if caller is None or isinstance(caller, str) else caller.name

    @property
    def origin(self) -> Origin | None:
        """The origin of the call, or None while the loan is empty."""
        if self._lender is None or not self._lender.is_active:
            return None
        origin = self._lender.origin
        return origin.origin if isinstance(origin, IdentityLoan) else origin
