"""Generates all orders in which callbacks can run, starting with those closest to the plain order.

A *schedule* is a list of picks among ready callbacks. The pick 0 is the oldest callback, and all
picks after the end of the list are 0. So the empty schedule is the *plain order*, that of asyncio.
A pick other than 0 is a *departure*.

A run shows how many callbacks were ready at each pick. New schedules are made by adding a departure
after the last one: (1,) leads to (1, 1), (1, 0, 1) and so on. So each schedule is generated exactly
once, and schedules with fewer departures come first (as in delay-bounded scheduling: Emmi, Qadeer
and Rakamaric, 2011).
"""

from collections import deque
from collections.abc import Iterator, Sequence


class Schedules:
    """A queue of schedules to run. Call `next` for a schedule, and `ran` with the result of its
    run.
    """

    def __init__(self) -> None:
        self._departures: deque[Iterator[tuple[int, ...]]] = deque([iter([()])])

    def next(self) -> tuple[int, ...] | None:
        """Return the next schedule, or None if all have been run."""
        while self._departures:
            schedule = next(self._departures[0], None)
            if schedule is not None:
                return schedule
            self._departures.popleft()
        return None

    def ran(self, schedule: tuple[int, ...], bounds: Sequence[int]) -> None:
        """Add the schedules that follow from a run of `schedule`. `bounds[i]` is the number of
        callbacks that were ready at pick i.
        """
        self._departures.append(_departures(schedule, tuple(bounds)))


def _departures(schedule: tuple[int, ...], bounds: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
    for place in range(len(schedule), len(bounds)):
        plain = schedule + (0,) * (place - len(schedule))
        for pick in range(1, bounds[place]):
            yield (*plain, pick)
