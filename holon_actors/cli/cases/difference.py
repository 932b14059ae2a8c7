"""Compares two JSON values and lists their differences.

Pure: values in, `Difference` objects out. An int and a float with the same value are equal, as in
JSON, but true does not equal 1. A `Tolerance` applies to numbers only.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice, zip_longest
from typing import Any

from holon_actors.typed_values.setting_checks import is_number


class _Missing:
    """Stands for a value that exists on one side only."""

    def __repr__(self) -> str:
        return "nothing"


MISSING = _Missing()


@dataclass(frozen=True, kw_only=True)
class Tolerance:
    """The largest difference of two numbers that count as equal. Either bound suffices."""

    absolute: float = 0.0
    relative: float = 0.0

    def accepts(self, expected: float, actual: float) -> bool:
        """Return whether the numbers are equal within this tolerance."""
        if expected == actual:
            return True
        return math.isclose(expected, actual, rel_tol=self.relative, abs_tol=self.absolute)


EXACT = Tolerance()


@dataclass(frozen=True)
class Difference:
    """A difference of two values. `path` is its place, such as `$.rows[3].mean`."""

    path: str
    expected: Any
    actual: Any


def differences(
    expected: Any, actual: Any, tolerance: Tolerance = EXACT, *, limit: int = 10
) -> list[Difference]:
    """Return the first `limit` differences, in the order of `expected`."""
    return list(islice(_walk(expected, actual, "$", tolerance), limit))


def _walk(expected: Any, actual: Any, path: str, tolerance: Tolerance) -> Iterator[Difference]:
    match expected, actual:
        case dict(), dict():
            for key in dict.fromkeys([*expected, *actual]):
                pair = expected.get(key, MISSING), actual.get(key, MISSING)
                yield from _walk(*pair, f"{path}.{key}", tolerance)
        case list(), list():
            for index, pair in enumerate(zip_longest(expected, actual, fillvalue=MISSING)):
                yield from _walk(*pair, f"{path}[{index}]", tolerance)
        case _:
            if not _same_scalar(expected, actual, tolerance):
                yield Difference(path, expected, actual)


def _same_scalar(expected: Any, actual: Any, tolerance: Tolerance) -> bool:
    if is_number(expected) and is_number(actual):
        return tolerance.accepts(expected, actual)
    if isinstance(expected, str) and isinstance(actual, str):  # or the text of bytes
        return expected == actual
    return type(expected) is type(actual) and bool(expected == actual)
