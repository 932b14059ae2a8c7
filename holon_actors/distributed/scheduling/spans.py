"""Sets of task numbers, kept as ranges: a million tasks in order take the space of one."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator

Span = tuple[int, int]  # from the first number up to, but not including, the second

# A `stop` that is beyond any task number.
ENDLESS = 2**63
# Most sets are empty, so they share this list to save memory. It is never changed.
_NONE: list[int] = []


class Spans:
    """A set of numbers.

    Invariant: starts and stops rise, and between two spans a number is missing.
    """

    __slots__ = ("_starts", "_stops", "count")

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        # Span number i goes from `_starts[i]` up to, but not including, `_stops[i]`.
        self._starts: list[int] = _NONE
        self._stops: list[int] = _NONE
        self.count = 0
        for start, stop in spans:
            self.add(start, stop)

    @classmethod
    def of(cls, start: int, stop: int) -> Spans:
        """Return the numbers of one span, which must not be empty."""
        spans = cls.__new__(cls)
        spans._starts = [start]
        spans._stops = [stop]
        spans.count = stop - start
        return spans

    def add(self, start: int, stop: int) -> list[Span]:
        """Add numbers. Returns those that were missing."""
        if start >= stop:
            return []
        if not self.count:
            self._starts = [start]
            self._stops = [stop]
            self.count = stop - start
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
            removed = list(zip(self._starts, self._stops, strict=True))
            self._starts = _NONE
            self._stops = _NONE
            self.count = 0
            return removed
        removed = self.common(start, stop)
        if removed:
            first = bisect_right(self._stops, start)
            last = first + len(removed)
            before = (self._starts[first], start)
            after = (stop, self._stops[last - 1])
            remainders = [(low, high) for low, high in (before, after) if low < high]
            self._starts[first:last] = [low for low, _ in remainders]
            self._stops[first:last] = [high for _, high in remainders]
            self.count -= sum(stop - start for start, stop in removed)
        return removed

    def take(self, most: int) -> Span:
        """Remove and return the lowest consecutive numbers, `most` of them or fewer."""
        start = self._starts[0]
        stop = self._stops[0]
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
            (max(start, self._starts[index]), min(stop, self._stops[index]))
            for index in range(first, last)
        ]

    def run_at(self, number: int) -> tuple[bool, int]:
        """Return whether a number is in the set, and the next number for which that differs."""
        index = bisect_right(self._stops, number)
        if index == len(self._starts):
            return False, ENDLESS
        if self._starts[index] <= number:
            return True, self._stops[index]
        return False, self._starts[index]

    def _gaps(self, first: int, last: int, start: int, stop: int) -> Iterator[Span]:
        """Yield what the spans from `first` up to `last` leave free."""
        for index in range(first, last):
            if start < self._starts[index]:
                yield start, self._starts[index]
            start = max(start, self._stops[index])
        if start < stop:
            yield start, stop

    def __contains__(self, number: int) -> bool:
        index = bisect_right(self._starts, number) - 1
        return index >= 0 and number < self._stops[index]

    def __iter__(self) -> Iterator[Span]:
        return zip(tuple(self._starts), tuple(self._stops), strict=True)

    def __len__(self) -> int:
        return len(self._starts)

    def __repr__(self) -> str:
        return f"Spans({list(self)})"
