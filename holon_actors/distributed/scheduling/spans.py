"""Sets of task numbers, kept as ranges: a million tasks in order take the space of one."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator

Span = tuple[int, int]  # from the first number up to, but not including, the second

ENDLESS = 2**63
_NONE: list[int] = []  # of empty sets, as most are. It is never changed.


class Spans:
    """A set of numbers.

    Invariant: starts and stops rise, and between two spans a number is missing.
    """

    __slots__ = ("_starts", "_stops", "count")

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        self._starts: list[int] = _NONE
        self._stops: list[int] = _NONE
        self.count = 0
        for start, stop in spans:
            self.add(start, stop)

    @classmethod
    def of(cls, start: int, stop: int) -> Spans:
        """Return the numbers of one span, which must not be empty."""
        spans = cls.__new__(cls)
        spans._starts, spans._stops, spans.count = [start], [stop], stop - start
        return spans

    def add(self, start: int, stop: int) -> list[Span]:
        """Add numbers. Returns those that were missing."""
        if start >= stop:
            return []
        if not self.count:
            self._starts, self._stops, self.count = [start], [stop], stop - start
            return [(start, stop)]
        first = bisect_left(self._stops, start)  # the first span that touches the new one
        last = bisect_right(self._starts, stop)
        missing = list(self._gaps(first, last, start, stop))
        if first < last:
            start = min(start, self._starts[first])
            stop = max(stop, self._stops[last - 1])
        self._starts[first:last] = [start]
        self._stops[first:last] = [stop]
        self.count += sum(after - before for before, after in missing)
        return missing

    def remove(self, start: int, stop: int) -> list[Span]:
        """Remove numbers. Returns those that were there."""
        if start >= stop or not self.count:
            return []
        if start <= self._starts[0] and self._stops[-1] <= stop:
            there = list(zip(self._starts, self._stops, strict=True))
            self._starts, self._stops, self.count = _NONE, _NONE, 0
            return there
        there = self.common(start, stop)
        if there:
            first = bisect_right(self._stops, start)
            last = first + len(there)
            before = (self._starts[first], start)
            after = (stop, self._stops[last - 1])
            kept = [span for span in (before, after) if span[0] < span[1]]
            self._starts[first:last] = [span[0] for span in kept]
            self._stops[first:last] = [span[1] for span in kept]
            self.count -= sum(stop - start for start, stop in there)
        return there

    def take(self, most: int) -> Span:
        """Remove and return the lowest numbers in a row, `most` of them or fewer."""
        start, stop = self._starts[0], self._stops[0]
        if stop - start > most:
            stop = start + most
            self._starts[0] = stop
        else:
            del self._starts[0], self._stops[0]
        self.count -= stop - start
        return start, stop

    def missing(self, start: int, stop: int) -> list[Span]:
        """Return the numbers of a span that are not in the set."""
        if not self.count:
            return [(start, stop)] if start < stop else []
        first = bisect_right(self._stops, start)
        last = bisect_left(self._starts, stop)
        return list(self._gaps(first, last, start, stop))

    def common(self, start: int, stop: int) -> list[Span]:
        """Return the numbers of a span that are in the set."""
        first = bisect_right(self._stops, start)
        last = bisect_left(self._starts, stop)
        return [
            (max(start, self._starts[at]), min(stop, self._stops[at])) for at in range(first, last)
        ]

    def run_at(self, number: int) -> tuple[bool, int]:
        """Return whether a number is in the set, and the next number with the other result."""
        at = bisect_right(self._stops, number)
        if at == len(self._starts):
            return False, ENDLESS
        is_in = self._starts[at] <= number
        return is_in, self._stops[at] if is_in else self._starts[at]

    def _gaps(self, first: int, last: int, start: int, stop: int) -> Iterator[Span]:
        """Yield what the spans from `first` up to `last` leave free."""
        for at in range(first, last):
            if start < self._starts[at]:
                yield start, self._starts[at]
            start = max(start, self._stops[at])
        if start < stop:
            yield start, stop

    def __contains__(self, number: int) -> bool:
        at = bisect_right(self._starts, number) - 1
        return at >= 0 and number < self._stops[at]

    def __iter__(self) -> Iterator[Span]:
        return zip(tuple(self._starts), tuple(self._stops), strict=True)

    def __len__(self) -> int:
        return len(self._starts)

    def __repr__(self) -> str:
        return f"Spans({list(self)})"
