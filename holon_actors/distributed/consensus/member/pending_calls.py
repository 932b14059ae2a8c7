"""The calls waiting at a member for their replies.

A call for the log first waits for its place in the log, an index and a term. Then it waits until an
entry is committed at the index: the call has succeeded if the entry has the same term, and can
never succeed if the terms differ. A read waits until an index is applied. Pure bookkeeping.
"""

from collections.abc import Iterator
from heapq import heappop, heappush


class PendingCalls[C]:
    """Calls of type `C` by request number, by position in the log, or by index to be applied.

    Invariant: a call is in exactly one of the three.
    """

    __slots__ = ("_placed", "_reads", "_requests", "_tie")

    def __init__(self) -> None:
        self._requests: dict[int, C] = {}
        self._placed: dict[int, list[tuple[int, C]]] = {}  # pairs of term and call, by log index
        self._reads: list[tuple[int, int, C]] = []  # a heap of (index, tie-breaker, call)
        self._tie = 0  # keeps calls with the same index in order, and from being compared

    def __len__(self) -> int:
        placed = sum(len(calls) for calls in self._placed.values())
        return len(self._requests) + placed + len(self._reads)

    @property
    def idle(self) -> bool:
        """True if no call waits."""
        return not (self._requests or self._placed or self._reads)

    def add(self, request: int, call: C) -> None:
        """Add a call that the core has to reply to."""
        self._requests[request] = call

    def replied(self, request: int) -> C | None:
        """Remove and return the call of a request that has got its final reply from the core."""
        return self._requests.pop(request, None)

    def placed(self, request: int, index: int, term: int) -> C | None:
        """Move a call to the position that its entry got in the log."""
        call = self._requests.pop(request, None)
        if call is not None:
            self._placed.setdefault(index, []).append((term, call))
        return call

    def readable(self, request: int, index: int) -> None:
        """Let a read wait until `index` is applied."""
        call = self._requests.pop(request, None)
        if call is not None:
            self._tie += 1
            heappush(self._reads, (index, self._tie, call))

    def at(self, index: int, term: int) -> C | None:
        """Return the call with this position in the log, if there is one."""
        return dict(self._placed.get(index, ())).get(term)

    def committed(self, index: int) -> list[tuple[int, C]]:
        """Remove and return the calls placed at an index, each with the term of its place."""
        return self._placed.pop(index, [])

    @property
    def first_index(self) -> int | None:
        """The lowest log index with a waiting call, or None."""
        return min(self._placed, default=None)

    def passed(self, index: int) -> list[C]:
        """Remove and return the calls placed at or below `index`. Their entries were applied before
        the calls were placed, or were replaced by a snapshot.
        """
        calls: list[C] = []
        for place in sorted(place for place in self._placed if place <= index):
            calls += [call for _, call in self._placed.pop(place)]
        return calls

    def due(self, applied: int) -> Iterator[C]:
        """Remove and return the reads that can be served now."""
        reads = self._reads
        while reads and reads[0][0] <= applied:
            _, _, call = heappop(reads)
            yield call

    def take_waiting(self) -> list[tuple[C, bool]]:
        """Remove and return the calls that wait until an entry is applied. True marks calls with an
        entry in the log, which may change the state.
        """
        placed: list[tuple[C, bool]] = []
        for calls in self._placed.values():
            placed += [(call, True) for _, call in calls]
        reads = [(call, False) for _, _, call in self._reads]
        self._placed.clear()
        self._reads.clear()
        return placed + reads

    def take_all(self) -> list[C]:
        """Remove and return all calls."""
        calls = list(self._requests.values())
        self._requests.clear()
        calls += [call for call, _ in self.take_waiting()]
        return calls
