"""What the tasks of a job log and print."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from holon_actors.distributed.reports import LogLine

__all__ = ["JobLog", "lines_from"]

_LINES_MAX = 1_000
_TEXT_MAX = 200_000  # characters: a Raft group stores the log as one entry


class JobLog:
    """The last lines of a job."""

    __slots__ = ("_size", "count", "lines")

    def __init__(self) -> None:
        self.lines: deque[LogLine] = deque()
        self.count = 0  # also those that are gone
        self._size = 0

    def add(self, worker: str, lines: Iterable[LogLine]) -> None:
        """Keep lines of a worker."""
        kept = self.lines
        for line in lines:
            kept.append(LogLine(line.at, line.level, line.logger, line.text, worker))
            self.count += 1
            self._size += len(line.text)
        while len(kept) > _LINES_MAX or self._size > _TEXT_MAX:
            self._size -= len(kept.popleft().text)


def lines_from(first: int, lines: Iterable[LogLine], count: int) -> list[LogLine]:
    """Return the lines from number `first` on. `lines` are the last ones of `count`."""
    kept = list(lines)
    return kept[max(0, first - (count - len(kept))) :]
