"""Decides whom a commit has to wake, and how often a writer may notify.

Engines and callers find changes by polling. A notification only makes them poll sooner. It says
which *topics* a commit has touched: jobs, results, output or sends. In format 1 of the store it
has eight bits, the *signals*: the low four are the topics, and the high four mark them as *busy*.

A writer that has used up its rate announces that it is busy, and then sends nothing for `BUSY_S`.
Its listeners poll quickly for that time. So no writer needs a timer, or has to outlive its commit.
"""

import math
from collections.abc import Iterable

from holon_actors.persistence.rows import entity_layouts, keys, staged_rows
from holon_actors.storage.store import ABSENT, Write

JOBS = 1  # an engine may have something to claim, to wake, or to wait for
RESULTS = 2  # a job has finished or paused
OUTPUT = 4  # a job has new output, or a mailbox has a new message
SENDS = 8  # a caller has stored a message for a key

BUSY_S = 0.2

_TOPICS = (JOBS, RESULTS, OUTPUT, SENDS)
_BUSY_SHIFT = 4
_GAP_S = 0.02  # The average time between two notifications of one writer for one topic.
_BURST_S = 10 * _GAP_S  # A burst of about ten events does not count as too frequent.

# A new row under one of these prefixes may be work for an engine.
_FOR_ENGINES = (
    keys.QUEUE,
    keys.WAIT_LISTS,
    keys.KEY_MARKERS,
    keys.TIMERS,
    keys.TIMED_KEY_MARKERS,
    staged_rows.CALLS,
    keys.SCHEDULES_DUE,
)
# The topic of a new row, by the first byte of its key. A finished job gets an expiry row.
_BY_FIRST_BYTE = {
    **{prefix[0]: JOBS for prefix in _FOR_ENGINES},
    keys.EXPIRIES[0]: RESULTS,
}
_MARKERS = entity_layouts.timers("")[:1]
_PAUSED = keys.listed("paused")
_OUTPUT_STATE = b"\x00hs"  # the end of every `output_rows.state_key`
# Engines are woken when a row under one of these prefixes is created or deleted.
_SETTINGS = (keys.LEASES, keys.SUSPENDED, staged_rows.IN_USE)


def topics_of(applied: Iterable[Write]) -> int:
    """Return the topics of some writes."""
    topics = 0
    for write in applied:
        if write.joined:
            topics |= topics_of(write.joined)
        if write.key.startswith(keys.MAILBOXES):
            if write.expected == ABSENT:
                topics |= OUTPUT
            continue
        creates_or_deletes = write.expected == ABSENT or write.value is None
        if creates_or_deletes and write.key.startswith(_SETTINGS):
            topics |= JOBS
        for key, _ in write.puts:
            if key[0] in _BY_FIRST_BYTE:
                topics |= _BY_FIRST_BYTE[key[0]]
            elif key.startswith(_MARKERS):
                # A key sets the alarms of its reminders, and nudges its recipients, by itself.
                topics |= 0 if write.key.startswith(entity_layouts.HEADS) else SENDS
            elif key.endswith(_OUTPUT_STATE):
                topics |= OUTPUT
            elif key.startswith(_PAUSED):
                topics |= RESULTS
    return topics


def busy(topics: int) -> int:
    """Return the signals of a writer that is busy with these topics."""
    return topics << _BUSY_SHIFT


class Pace:
    """Detects whether something happens too often to act on each time."""

    def __init__(self) -> None:
        self._until = -math.inf  # when the events so far would be over at an even pace

    def is_exceeded_by_event(self, now: float) -> bool:
        """Count an event, and return whether events have been too frequent lately."""
        is_exceeded = self._until > now + _BURST_S
        self._until = min(max(self._until, now) + _GAP_S, now + 2 * _BURST_S)
        return is_exceeded


class Throttle:
    """Coalesces the notifications of one writer. A race of threads only sends an extra one."""

    def __init__(self) -> None:
        self._paces = {topic: Pace() for topic in _TOPICS}
        self._busy_since = dict.fromkeys(_TOPICS, -math.inf)

    def signals_for(self, topics: int, now: float) -> int:
        """Return what to send after a commit, or 0."""
        signals = 0
        for topic in _TOPICS:
            if not topic & topics:
                continue
            is_exceeded = self._paces[topic].is_exceeded_by_event(now)
            if 0 <= now - self._busy_since[topic] < BUSY_S:
                continue
            if is_exceeded:
                signals |= busy(topic)
                self._busy_since[topic] = now
            else:
                signals |= topic
        return signals
