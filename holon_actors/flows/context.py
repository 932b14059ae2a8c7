"""Contexts: named values that accompany an execution, beside its input.

Use a context for values that many steps need and that should not be in every signature: a user, a
tenant, a trace id. A context is an immutable mapping. Its values should be picklable, as they are
sent to threads, processes and other hosts together with the work.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

# In `read_names`, this stands for a read of the whole context. No keyword can have this name.
ALL_NAMES = "*"
# Each cache around the running code has a set here, which gets the names that the code reads.
read_names: ContextVar[tuple[set[str], ...]] = ContextVar("holon_read_names", default=())


def _note_read(name: str) -> None:
    for names in read_names.get():
        names.add(name)


class Context(Mapping[str, Any]):
    """An immutable mapping of named values. `context(...)` creates one."""

    __slots__ = ("_values",)
    _values: dict[str, Any]

    def __init__(self, values: Mapping[str, Any]) -> None:
        object.__setattr__(self, "_values", dict(values))

    def __getitem__(self, name: str) -> Any:
        _note_read(name)
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        _note_read(ALL_NAMES)
        return iter(self._values)

    def __len__(self) -> int:
        _note_read(ALL_NAMES)
        return len(self._values)

    def __repr__(self) -> str:
        _note_read(ALL_NAMES)
        inside = ", ".join(f"{name}={value!r}" for name, value in self._values.items())
        return f"context({inside})"

    def __hash__(self) -> int:
        _note_read(ALL_NAMES)
        return hash(frozenset(self._values.items()))

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError(f"a context is immutable: use with_values({name}=...)")

    def __delattr__(self, name: str) -> None:
        raise AttributeError(f"a context is immutable: {name!r} cannot be removed")

    def __reduce__(self) -> tuple[type[Context], tuple[dict[str, Any]]]:
        return type(self), (self._values,)

    def with_values(self, /, **values: Any) -> Context:
        """Return a new context with these values added or replaced."""
        return Context({**self._values, **values})

    @contextmanager
    def active(self) -> Iterator[Context]:
        """Make this the current context within the block. Yields the merged context.

        Nested contexts are merged: values of the outer context stay visible, unless this context
        replaces them.
        """
        merged = Context({**context_variable.get()._values, **self._values})
        with context_variable.set(merged):
            yield merged


context_variable: ContextVar[Context] = ContextVar("holon_context", default=Context({}))  # noqa: B039


def context(**values: Any) -> Context:
    """Create a `Context`: named values that flows can read without taking them as parameters.

    Example:
        from holon_actors import flows

        with flows.context(language="de").active():
            assert flows.current_context()["language"] == "de"
    """
    return Context(values)


def current_context() -> Context:
    """Return the context of the running code; it is empty if none is active."""
    return context_variable.get()
