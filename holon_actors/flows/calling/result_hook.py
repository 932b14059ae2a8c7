"""Lets a server convert the result of a function before the function's resources close.

The server puts a `ResultConverter` into `result_converter`. The code that holds the innermost
resources of a function passes the result to that converter, and the code that holds the outermost
ones lets it finish. `runtime.result_reading` has the converters.
"""

from __future__ import annotations

from collections.abc import Collection
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from holon_actors.flows.calling.function_body import FunctionBody


class ResultConverter(Protocol):
    """Converts the results of some functions, and passes those of all others on unchanged."""

    functions: frozenset[str]  # the `qualified_name` of each function whose result it converts

    def convert(
        self,
        body: FunctionBody,
        result: Any,
        resources: Collection[Any] = (),
        *,
        is_final: bool = False,
    ) -> Any:
        """Return the value to pass on for a function's result. Raises `UnsendableResult`.

        `resources` has the instances that the function was given.
        `is_final` means that no resource closes before the value is sent, so no `finish` follows.
        """

    async def convert_async(
        self,
        body: FunctionBody,
        result: Any,
        resources: Collection[Any] = (),
        *,
        is_final: bool = False,
    ) -> Any:
        """Like `convert`, for an async function."""

    def finish(self, value: Any) -> Any:
        """Return a value from `convert`, with what the resources have changed as they closed."""

    async def finish_async(self, value: Any) -> Any:
        """Like `finish`, for an async function."""

    def check(self, result: Any) -> None:
        """Raise `UnsendableResult` again if `convert` has, for the resources further out."""


class UnsendableResult(Exception):
    """A result cannot be encoded. Only the function's resources see this error, and roll back.

    The function then counts as having returned `result`, and the server fails the call. If the
    function failed instead, a `retry` would repeat its effects in vain.
    """

    def __init__(self, result: Any) -> None:
        super().__init__("the result of the flow cannot be sent")
        self.result = result


result_converter: ContextVar[ResultConverter | None] = ContextVar(
    "holon_result_converter", default=None
)
