"""How many workers each task of a job has ended."""

from __future__ import annotations

from holon_actors.distributed.scheduling.spans import Span, Spans

__all__ = ["Deaths"]


class Deaths:
    """Counts by task. All tasks that a worker had when it died are counted, as nobody knows which
    of them it was.
    """

    __slots__ = ("_above",)

    def __init__(self) -> None:
        self._above: tuple[Spans, ...] = ()  # at place k: the tasks that ended more than k workers

    def note(self, start: int, stop: int) -> None:
        """Count a death for each of these tasks."""
        left = [(start, stop)]
        for known in self._above:
            again = [span for each in left for span in known.common(*each)]
            for each in left:
                known.add(*each)
            left = again
        if left:
            self._above = (*self._above, Spans(left))

    def at(self, task: int) -> tuple[int, int]:
        """Return the count of a task, and the next task that may have another one."""
        _, end = no_deaths = 0, 2**63
        for count, known in enumerate(self._above):
            is_in, until = known.run_at(task)
            end = min(end, until)
            if not is_in:
                return count, end
        return (len(self._above), end) if self._above else no_deaths

    def parts(self, start: int, stop: int) -> list[tuple[Span, int]]:
        """Return a span in parts, each with the count of its tasks."""
        parts = []
        while start < stop:
            count, end = self.at(start)
            end = min(end, stop)
            parts.append(((start, end), count))
            start = end
        return parts
