"""Explains the mistake of a decorator above `@handler`, which hides the method's message.

The error comes when the message is built, and not when the class is defined, because the other
methods of the class work.
"""

from collections.abc import Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any, NoReturn

from holon_actors.errors import ConfigError


class BuriedHandler:
    """Replaces the function that a decorator above `@handler` has returned."""

    def __init__(self, method: str, wrapper: FunctionType) -> None:
        self._method = method
        self._wrapper = wrapper

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.raise_error if instance is None else self._wrapper.__get__(instance, owner)

    def raise_error(self, *args: Any, **kwargs: Any) -> NoReturn:
        """Raise `ConfigError` in place of building a message."""
        raise ConfigError(
            f"{self._method} has a decorator above @handler, which hides its message; change their"
            " order, so that @handler is the first, outermost decorator"
        )


def find_enclosed_values(wrapper: FunctionType) -> Iterator[object]:
    """Yield the values in the closure of a function, and in those of the functions it wraps."""
    functions = [wrapper]
    for function in functions:
        for closure_cell in function.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                value = closure_cell.cell_contents
                if type(value) is not FunctionType:
                    yield value
                elif value not in functions:
                    functions.append(value)
