"""Type variables and aliases of the combinators' signatures.

A combinator accepts a flow or a plain function. The overloads for flows come first: a `Flow` type
shows whether the call returns an awaitable, while `__call__` alone matches the overloads for
functions too.
"""

from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

from holon_actors.flows.flow import Flow

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
F = TypeVar("F", bound=Flow[Any, Any])  # For a combinator that returns the type of its flow.
P = ParamSpec("P")

AsyncFunctionOf = Callable[[A], Coroutine[Any, Any, B]]
FunctionOf = Callable[[A], B]
"""A plain function; listed after `AsyncFunctionOf`, which it would match too."""
AsyncFunctionWith = Callable[P, Coroutine[Any, Any, B]]
"""An async function with any parameters. It is listed after the functions with one parameter, whose
input type is known.
"""
