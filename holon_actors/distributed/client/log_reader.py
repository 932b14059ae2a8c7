"""Finds the new lines in the log of a job that is described again and again."""

from __future__ import annotations

from holon_actors.distributed.reports import JobDetails, LogLine

__all__ = ["LogReader"]


class LogReader:
    """Knows which lines were seen."""

    def __init__(self) -> None:
        self._seen = 0
        self._last: LogLine | None = None

    @property
    def wanted(self) -> int:
        """The number of the first line to ask for: the last one that was seen. If that has changed,
        another coordinator has begun a new log.
        """
        return max(0, self._seen - 1)

    def new_lines(self, details: JobDetails) -> list[LogLine]:
        """Return the lines that were not seen, after one that says how many are missing."""
        lines = details.log
        first = details.logged - len(lines)
        if self._last is None:
            fresh = lines
        elif not details.logged and self._last in lines:  # an older release sends all, uncounted
            fresh = lines[lines.index(self._last) + 1 :]
        elif lines[:1] == [self._last]:
            fresh = lines[1:]
        elif first > self.wanted:
            missed = first - self._seen
            text = f"lines skipped because tasks wrote them too quickly: {missed:,}"
            fresh = [LogLine(lines[0].at, "WARNING", "holon_actors", text)] * (missed > 0) + lines
        elif first > 0:
            self._seen, self._last = 0, None  # to ask for the new log from its beginning
            return [] if details.info.status == "running" else lines
        else:
            fresh = lines
        self._seen, self._last = details.logged, lines[-1] if lines else None
        return fresh
