"""Finds the keys whose reminders or stored messages are due, and decides when each gets a wake.

A poll finds each such key in the *index* of its name, which has a row for the next reminder or
retry of each key, by its time. Before those it has the *markers*, which announce stored messages. A
row stays until its work has been handled, so later polls find it again.

A wake in flight takes a *place* on the host of its key. Each host has its own places, so a mass of
due reminders leaves room for other messages on the slowest host too.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import Name, entity_layouts, keys
from holon_actors.storage.store import Range, Row
from holon_actors.util.backoff import backoff_s

_FIRST_BACKOFF_S = 1.0
_BACKOFF_MAX_S = 180.0  # A key that cannot start is tried this often, and keeps its reminders.
_HELD_UP_S = 5.0  # A key whose stored messages wait behind a failure gets a wake this often.

PLACES = 128  # Each host has this many.
PAGE_ROWS = 2 * PLACES


class DueRow(NamedTuple):
    """A row of the index whose time has come."""

    row_key: bytes
    key: str  # That of the actor.
    is_marker: bool
    due_at: float | None  # For a message this is when it was sent. A loose marker has None.


class Poll:
    """One pass over the index of a name, up to the time `until`.

    Attributes:
        next_page: What to read next, or None at the end.
        latest_reminder: The greatest delay of a reminder that `note_delay` has got, and its key.
        oldest_message: The same for the messages.
    """

    def __init__(self, name: str, until: float, on_damage: Callable[[ConfigError], None]) -> None:
        self._name = name
        self._index = entity_layouts.timers(name)
        self._markers = entity_layouts.inbox_markers(name)
        self._on_damage = on_damage
        self.next_page: Range | None = keys.until(self._index, until, PAGE_ROWS)
        self.latest_reminder = (0.0, "")
        self.oldest_message = (0.0, "")

    def take_page(self, rows: Sequence[Row]) -> Iterator[DueRow]:
        """Yield the due rows among those of `next_page`, and then move that on.

        One wake serves all messages of a key, so the markers behind its first are skipped.
        """
        page = self.next_page
        assert page is not None
        start = page.start
        for row in rows:
            if row.key < start:
                continue
            start = row.key + b"\x00"
            try:
                due = self._decode(row)
            except ConfigError as error:
                self._on_damage(error)
                continue
            if due.is_marker and due.due_at is not None:
                start = keys.after(entity_layouts.markers_of(Name(self._name, due.key)))
            yield due
        self.next_page = page._replace(start=start) if len(rows) == PAGE_ROWS else None

    def _decode(self, row: Row) -> DueRow:
        key = entity_layouts.read_woken_key(row.value)
        if row.key.startswith(self._markers):
            sent_at = entity_layouts.find_sent_time(Name(self._name, key), row.key)
            return DueRow(row.key, key, True, sent_at)
        return DueRow(row.key, key, False, keys.time_of(row.key[len(self._index) :]))

    def note_delay(self, due: DueRow, now: float) -> None:
        """Note how late a row is. A poll lasts as long as its backlog, so any may be the latest."""
        if due.due_at is None:
            return
        delay = (now - due.due_at, due.key)
        if due.is_marker:
            self.oldest_message = max(self.oldest_message, delay)
        else:
            self.latest_reminder = max(self.latest_reminder, delay)


class _Attempt(NamedTuple):
    failures: int
    next_at: float  # This is infinite while the wake is in flight.
    has_succeeded: bool = False


class WakeAttempts:
    """The wakes whose rows may still exist, by the key of their index row."""

    def __init__(self) -> None:
        self._attempts: dict[bytes, _Attempt] = {}

    def is_due(self, row_key: bytes, now: float) -> bool:
        """Return whether the key of a row may get a wake."""
        attempt = self._attempts.get(row_key)
        return attempt is None or attempt.next_at <= now

    def note_sent(self, row_key: bytes) -> None:
        """Note that a wake is in flight."""
        earlier = self._attempts.get(row_key, _Attempt(0, 0.0))
        self._attempts[row_key] = earlier._replace(next_at=math.inf)

    def note_marker_served(self, row_key: bytes, now: float) -> None:
        """Note that the wake for a marker has succeeded. A marker that outlasts two is held up."""
        earlier = self._attempts.get(row_key)
        is_held_up = earlier is not None and earlier.has_succeeded
        next_at = now + _HELD_UP_S if is_held_up else now
        self._attempts[row_key] = _Attempt(0, next_at, has_succeeded=True)

    def note_failure(self, row_key: bytes, now: float) -> None:
        """Note that a wake has failed."""
        failures = self._attempts.get(row_key, _Attempt(0, 0.0)).failures + 1
        wait_s = backoff_s(failures, _FIRST_BACKOFF_S, _BACKOFF_MAX_S)
        self._attempts[row_key] = _Attempt(failures, now + wait_s)

    def find_next_retry(self, now: float) -> float:
        """Return the next time at which the backoff of a failed wake ends, or infinity."""
        attempts = list(self._attempts.values())  # A test asks from another thread.
        times = (attempt.next_at for attempt in attempts if attempt.failures)
        return min((time for time in times if time > now), default=math.inf)

    def list_rows(self) -> set[bytes]:
        """Return the keys of all rows that are remembered."""
        return set(self._attempts)

    def forget(self, row_keys: Iterable[bytes]) -> None:
        """Forget rows whose wake has succeeded, or that are gone."""
        for row_key in row_keys:
            self._attempts.pop(row_key, None)


@dataclass(slots=True)
class _HostWakes:
    in_flight_count: int = 0
    # The time at which each wake loses its place, the earliest first.
    place_ends: dict[Hashable, float] = field(default_factory=dict)


class WakePlaces:
    """Limits the wakes that are in flight to each host.

    A slow wake loses its place after `place_s`, so that handlers which wait for long do not hold up
    the other keys. `in_flight_max` limits the wakes of a host with and without a place.
    """

    def __init__(self, place_s: float, in_flight_max: float = math.inf) -> None:
        self._place_s = place_s
        self._in_flight_max = in_flight_max
        self._hosts: dict[Hashable, _HostWakes] = {}

    def find_wait(self, host: Hashable, now: float) -> float:
        """Return in how many seconds a host may get a wake, if none of its wakes ends before."""
        wakes = self._hosts.get(host)
        if wakes is None:
            return 0.0
        if wakes.in_flight_count >= self._in_flight_max:
            return math.inf
        if len(wakes.place_ends) < PLACES:
            return 0.0
        return max(next(iter(wakes.place_ends.values())) - now, 0.0)

    def note_start(self, host: Hashable, wake: Hashable, now: float) -> None:
        """Give a wake a free place, or else that of the oldest wake."""
        wakes = self._hosts.get(host)
        if wakes is None:
            wakes = self._hosts[host] = _HostWakes()
        if len(wakes.place_ends) >= PLACES:
            del wakes.place_ends[next(iter(wakes.place_ends))]
        wakes.place_ends[wake] = now + self._place_s
        wakes.in_flight_count += 1

    def note_end(self, host: Hashable, wake: Hashable) -> None:
        """Note that a wake has succeeded or failed."""
        wakes = self._hosts[host]
        wakes.place_ends.pop(wake, None)
        wakes.in_flight_count -= 1
        if not wakes.in_flight_count:
            del self._hosts[host]
