"""The input of a job, in the pieces in which it came."""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Iterator
from operator import attrgetter

from holon_actors.distributed.messages import AddInput, InputPiece
from holon_actors.distributed.packed import size_of
from holon_actors.distributed.scheduling import Spans

__all__ = ["JobInput"]

_start = attrgetter("start")


class JobInput:
    """Input that is kept until its tasks are done."""

    __slots__ = ("_pieces", "size", "total")

    def __init__(self) -> None:
        self._pieces: list[AddInput] = []
        self.size = 0  # in bytes
        self.total: int | None = None  # the number of tasks, once it is known

    def add(self, piece: AddInput) -> None:
        """Keep a piece. Pieces do not overlap."""
        if piece.value is not None:
            insort(self._pieces, piece, key=_start)
            self.size += size_of(piece.value)
        if piece.complete:
            self.total = piece.stop

    def between(self, start: int, stop: int) -> list[InputPiece]:
        """Return the input of some tasks."""
        pieces = []
        at = bisect_right(self._pieces, start, key=_start) - 1
        while start < stop:
            piece = self._pieces[at]
            end = min(stop, piece.stop)
            assert piece.value is not None
            pieces.append(InputPiece(piece.value, start - piece.start, end - piece.start))
            start = end
            at += 1
        return pieces

    def drop(self, start: int, stop: int, done: Spans) -> None:
        """Forget pieces that nobody needs, as the tasks from `start` to `stop` are done now."""
        at = max(0, bisect_right(self._pieces, start, key=_start) - 1)
        while at < len(self._pieces) and self._pieces[at].start < stop:
            piece = self._pieces[at]
            if done.missing(piece.start, piece.stop):
                at += 1
            else:
                assert piece.value is not None
                self.size -= size_of(piece.value)
                del self._pieces[at]

    def __iter__(self) -> Iterator[AddInput]:
        return iter(self._pieces)
