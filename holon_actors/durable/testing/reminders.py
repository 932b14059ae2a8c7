"""Lets the entities of a crash test do what they have planned for later.

That is their reminders, and the retries of messages that have failed. A *skip* moves the clock to
the next timer. An entity may set reminders forever, and each firing adds runs to the crash test. So
a reminder with `every=` has to fire only once, and the number of skips is limited.
"""

import math
from collections.abc import Iterator

from holon_actors.durable.testing.driver import RunningDriver
from holon_actors.durable.testing.store import ObservedStore
from holon_actors.persistence.rows import EntityHead, Name, Reminder, entity_layouts, keys

# The limit of skips to timers of entities and schedules.
_SKIPS_MAX = 50
# The limit of all skips, which include those to the timers of jobs.
_ALL_SKIPS_MAX = 1_000
# Timers that are closer than this fire in the same skip.
_SAME_TIME_S = 1e-3


async def fire_reminders(driver: RunningDriver) -> list[str]:
    """Skip time until the entities, and the jobs that they start meanwhile, have nothing left to
    wait for. Returns the reminders that have never fired because of the limit. Raises `JobStuck`.
    """
    plans = _Plans(driver.store)
    if plans.next_time == math.inf:
        return []
    skips = 0
    for _ in range(_ALL_SKIPS_MAX):
        due = driver.work.next_timer()
        job_due = driver.work.next_timer(only_of_jobs=True)
        has_work = plans.are_pending or job_due < math.inf
        if not has_work or due == math.inf:
            break
        is_only_for_jobs = due == job_due and due + _SAME_TIME_S < plans.next_time
        if not is_only_for_jobs:
            skips += 1
        if skips > _SKIPS_MAX:
            break
        await driver.advance_to(round(due, 6))
        plans.read()
    else:
        await driver.skip_timers_of_jobs()
    return plans.unfired


class _Plans:
    """The reminders and retries of all entities, as of the last `read`."""

    # Whether there is a retry, a reminder without `every=`, or one that has not fired yet.
    are_pending: bool
    # The time of the first retry or reminder.
    next_time: float
    # A description of each reminder that has not fired yet.
    unfired: list[str]

    def __init__(self, store: ObservedStore) -> None:
        self._store = store
        # The time that each reminder had when it was first read, by its entity and its name.
        self._first_due: dict[tuple[Name, str], float] = {}
        self.read()

    def read(self) -> None:
        """Update the attributes from the store."""
        self.are_pending = False
        self.next_time = math.inf
        self.unfired = []
        for row in self._store.rows_in(keys.under(entity_layouts.HEADS)):
            head = EntityHead.of(row.value)
            if head.wake_at is None:
                continue
            self.next_time = min(self.next_time, head.wake_at)
            if head.failure is not None:
                self.are_pending = True
            entity = Name(head.type, head.key)
            for reminder in self._reminders_of(entity):
                self._note(entity, reminder)

    def _reminders_of(self, entity: Name) -> Iterator[Reminder]:
        for row in self._store.rows_in(keys.under(entity.reminders)):
            yield Reminder.of(row.value)

    def _note(self, entity: Name, reminder: Reminder) -> None:
        first_due = self._first_due.setdefault((entity, reminder.name), reminder.due)
        has_fired = reminder.due != first_due
        if not has_fired:
            self.unfired.append(f"{reminder.name!r} of {entity}")
        if not has_fired or reminder.every_s is None:
            self.are_pending = True
