"""The reminders of one key, in the order of their times. Times are by the store's clock."""

from collections.abc import Iterable
from dataclasses import replace
from heapq import heapify, heappop, heappush
from math import floor

from holon_actors.persistence.rows import Reminder

_STEP_MIN_S = 1e-6  # A smaller step would not change a time, or would overflow the count.


class Reminders(dict[str, Reminder]):
    """The reminders by their names. Set one with `add`, and cancel one with `pop`."""

    __slots__ = ("_entry_count", "_heap")

    def __init__(self, reminders: Iterable[Reminder]) -> None:
        # An entry is a time, a number that breaks ties, and a reminder. That of a replaced or
        # cancelled reminder stays until it reaches the top.
        self._heap: list[tuple[float, int, Reminder]] = []
        self._entry_count = 0
        for reminder in reminders:
            self[reminder.name] = reminder
        if self:
            self._rebuild_heap()

    def add(self, reminder: Reminder) -> None:
        """Set a reminder, which replaces one with its name."""
        if len(self._heap) > 2 * len(self) + 16:
            self._rebuild_heap()
        self[reminder.name] = reminder
        heappush(self._heap, (reminder.due, self._entry_count, reminder))
        self._entry_count += 1

    def find_earliest(self) -> Reminder | None:
        """Return the reminder that is due first."""
        while self._heap:
            _, _, reminder = self._heap[0]
            if self.get(reminder.name) is reminder:
                return reminder
            heappop(self._heap)
        return None

    def count_due(self, now: float) -> int:
        """Return the number of reminders whose time has come."""
        return sum(reminder.due <= now for reminder in self.values())

    def _rebuild_heap(self) -> None:
        self._heap = [
            (reminder.due, number, reminder) for number, reminder in enumerate(self.values())
        ]
        self._entry_count = len(self._heap)
        heapify(self._heap)


def find_successor(reminder: Reminder, now: float) -> Reminder | None:
    """Return a periodic reminder at its first time after `now`, or None for any other."""
    if reminder.every_s is None:
        return None
    if reminder.cron is not None:
        return reminder.follow_cron(max(now, reminder.due))
    step_s = max(reminder.every_s, _STEP_MIN_S)
    intervals = floor((now - reminder.due) / step_s) + 1
    return replace(reminder, due=reminder.due + max(intervals, 1) * step_s)
