"""Keeps the cached results of different contexts apart.

A memoized flow may read a tenant from `flows.context`, which also has the id of each request. So
the key of a result has the values of those names that the flow's runs have read, and of no others.
If a run reads a new name, its result is stored under the longer key.
"""

from collections.abc import Hashable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from holon_actors.flows.combinators.cache import key_of
from holon_actors.flows.context import ALL_NAMES, Context, read_names


class ContextKeys:
    """The names that the runs of one memoized flow have read."""

    def __init__(self) -> None:
        self._names: set[str] = set()

    @contextmanager
    def noting_reads(self) -> Iterator[None]:
        """Note the names that the code in the block reads."""
        token = read_names.set((*read_names.get(), self._names))
        try:
            yield
        finally:
            with suppress(ValueError):  # The garbage collector closes a coroutine in any context.
                read_names.reset(token)

    def list_names(self) -> list[str]:
        """Return the names that runs have read so far, in the same order on each replica."""
        return sorted(self._names.copy())

    def values_in(self, context: Context) -> dict[str, Any]:
        """Return the entries of a context on which a result may depend.

        This reads them. So a memoized flow around this one depends on them too, also at a hit.
        """
        names = self._names.copy()
        if ALL_NAMES in names:
            names = set(context)
        return {name: context[name] for name in sorted(names) if name in context}

    def key_in(self, context: Context) -> Hashable:
        """Return those entries as a part of a key in memory."""
        if not self._names:
            return ()
        values = self.values_in(context)
        return len(self._names), *((name, _key_of_value(values[name])) for name in values)


def _key_of_value(value: Any) -> object:
    try:
        return key_of(value)
    except TypeError:
        return _Unhashable(value)


class _Unhashable:
    """The key of a value such as a dataclass, which is compared with `==`."""

    def __init__(self, value: Any) -> None:
        self._value = value

    def __hash__(self) -> int:
        return hash(type(self._value))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _Unhashable) or type(other._value) is not type(self._value):
            return False
        try:
            return other._value is self._value or (other._value == self._value) is True
        except TypeError, ValueError, RuntimeError:  # An array within it has no truth value.
            return False
