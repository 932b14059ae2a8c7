"""Decides which of a job's timers, events and children comes next. No I/O, and no clock.

Everything that has happened is taken in the order of its time in the store. So a job that was not
running sees an event that came before its timeout, and not one that came after it.

The job's *inbox* has its events, and its *messages*: the outcomes of children, and the requests to
cancel, terminate or retry it. `plan_read` says which rows to read, and `take_read` keeps them.
Then `peek` returns the earliest thing that has happened, and `take` removes it.

A *call* is one thing that the job's code waits for. A *nonce* is random bytes that identify a job.
"""

from collections import deque
from collections.abc import Sequence
from heapq import heapify, heappop, heappush
from typing import NamedTuple

from holon_actors.durable.replay import BackoffCall, EventCall, JobCall
from holon_actors.persistence.rows import Event, Head, JobRecord, Outcome, keys
from holon_actors.storage.store import Range, Snapshot

_EVENTS = 16  # One read has at most this many events of each name.
_MESSAGES = 256  # One read has at most this many messages.
# Up to this many names of events get a range each. With more, one range has all events of the job.
# It has room for one event of each name, and for `_OTHER_EVENTS` more.
_NAMES_MAX = 16
_OTHER_EVENTS = 256


class WaitResult(NamedTuple):
    """A timer, an event or the outcome of a child, for the call that waits for it."""

    at: float
    call: JobCall | None  # None for the outcome of a child that the code no longer waits for
    key: bytes | None = None  # the row in the inbox; None for a timer
    content: Event | Outcome | None = None


def _time_of_outcome(entry: tuple[bytes, Outcome]) -> float:
    _, outcome = entry
    return outcome.at


class Waits:
    """The waiting calls of a job, and what was last read of its inbox."""

    def __init__(self, head: Head) -> None:
        # The waiting calls. That of a child job has the child's nonce as its value.
        self.calls: dict[JobCall, bytes | None] = {}
        self.backoffs: dict[JobCall, JobRecord] = {}  # Those of them that precede a retry.
        self.stopping: dict[bytes, JobRecord] = {}  # the cancelled children, by their nonce
        self.is_cancelled = False  # True if the inbox has a request to cancel the job.
        self.is_terminated = False  # True if it has a request to terminate the job.
        self.takes_events = False  # True once the job has waited for any event.
        self.read_at = 0.0  # the store's time at the last read
        self._job = head.id, head.nonce
        # A heap of due times, each with a number that breaks ties. Removed calls stay in it for a
        # while.
        self._timers: list[tuple[float, int, JobCall]] = []
        self._timer_count = 0
        self._by_name: dict[str, dict[JobCall, None]] = {}  # The calls that wait for each event.
        self._by_nonce: dict[bytes, JobCall] = {}  # The call that waits for each child.
        # The events of the last read with their keys, by name. A name that was not read has no
        # entry.
        self._events: dict[str, deque[tuple[bytes, Event]]] = {}
        # Events that were put back into the inbox. A read that is in flight may lack them.
        self._given_back: dict[bytes, Event] = {}
        # A heap with the time of the first event of each name. Some entries may be outdated.
        self._firsts: list[tuple[float, str]] = []
        self._has_all = False  # True if the last read has shown all events, whatever their names.
        # True if the last read asked for all events and hit `_events_limit`. The next read then
        # asks for each name separately.
        self._has_too_many = False
        self._events_limit = 0  # The row limit of the last read that asked for all events.
        # The outcomes of children with their keys, the earliest first.
        self._outcomes: deque[tuple[bytes, Outcome]] = deque()
        # The names that have more events than were read. None stands for the messages.
        self._has_more: set[str | None] = set()

    def add(self, call: JobCall, child_nonce: bytes | None = None) -> None:
        """Let a call wait. It has a record."""
        assert call.record is not None
        self.calls[call] = child_nonce
        if child_nonce is not None:
            self._by_nonce[child_nonce] = call
        elif isinstance(call, EventCall):
            self.takes_events = True
            for name in call.wait.types:
                self._by_name.setdefault(name, {})[call] = None
                self._note_first(name)
        elif isinstance(call, BackoffCall):
            self.backoffs[call] = call.record
        if call.record.due is not None:
            self._timer_count += 1
            heappush(self._timers, (call.record.due, self._timer_count, call))

    def remove(self, call: JobCall) -> None:
        """Remove a call, if it waits."""
        if call not in self.calls:
            return
        nonce = self.calls.pop(call)
        self.backoffs.pop(call, None)
        if nonce is not None:
            del self._by_nonce[nonce]
        elif isinstance(call, EventCall):
            for name in call.wait.types:
                del self._by_name[name][call]
                if not self._by_name[name]:
                    del self._by_name[name]
        if len(self._timers) > 2 * len(self.calls) + 16:
            self._timers = [
                (due, number, timed) for due, number, timed in self._timers if timed in self.calls
            ]
            heapify(self._timers)

    @property
    def flows_of_children(self) -> set[str]:
        """The flows of the child jobs that the job waits for."""
        running = {call.name for call in self._by_nonce.values()}
        return running | {record.name for record in self.stopping.values()}

    def has_child(self, nonce: bytes) -> bool:
        """Return whether the job waits for the outcome of a child."""
        return nonce in self._by_nonce or nonce in self.stopping

    def nonce_in(self, key: bytes) -> bytes:
        """Return the nonce of the child whose outcome has this key."""
        return key[len(keys.messages(*self._job)) :]

    @property
    def has_only_timers(self) -> bool:
        """True if no message can complete a wait."""
        return not (self._by_name or self._by_nonce or self.stopping)

    @property
    def due(self) -> float | None:
        """The time of the first timer."""
        while self._timers:
            due, _, call = self._timers[0]
            if call in self.calls:
                return due
            heappop(self._timers)
        return None

    # --- the inbox ---

    @property
    def needs_read(self) -> bool:
        """True if the inbox may have rows for a call that were not read."""
        if None in self._has_more and not self._outcomes:
            return True
        if self._has_all:
            return False
        for name in self._by_name:
            if name not in self._events:
                return True
            if name in self._has_more and not self._events[name]:
                return True
        return False

    def plan_read(self) -> tuple[list[str] | None, list[Range]]:
        """Return the names of the events to read (None: all), and the ranges for `take_read`."""
        messages = keys.under(keys.messages(*self._job), _MESSAGES)
        if len(self._by_name) > _NAMES_MAX and not self._has_too_many:
            self._events_limit = len(self._by_name) + _OTHER_EVENTS
            return None, [messages, keys.under(keys.events(*self._job), self._events_limit)]
        names = list(self._by_name)
        events = [keys.under(keys.events(*self._job, name), _EVENTS) for name in names]
        return names, [messages, *events]

    def take_read(self, names: Sequence[str] | None, snapshot: Snapshot) -> None:
        """Replace what is known of the inbox."""
        messages, *events = snapshot.rows
        cancel_key = keys.messages(*self._job)
        terminate_key = keys.termination(*self._job)
        self.read_at = snapshot.now
        self.is_cancelled = any(row.key == cancel_key for row in messages)
        self.is_terminated = any(row.key == terminate_key for row in messages)
        outcomes = [
            (row.key, Outcome.of(row.value))
            for row in messages
            if row.key not in (cancel_key, terminate_key)
        ]
        self._outcomes = deque(sorted(outcomes, key=_time_of_outcome))
        self._has_more = {None} if len(messages) == _MESSAGES else set()

        self._has_too_many = names is None and len(events[0]) == self._events_limit
        self._has_all = names is None and not self._has_too_many
        self._events = {}
        self._firsts = []
        if names is not None:
            for name, rows in zip(names, events, strict=True):
                self._events[name] = deque((row.key, Event.of(row.value)) for row in rows)
                if len(rows) == _EVENTS:
                    self._has_more.add(name)
        elif self._has_all:
            for row in events[0]:
                event = Event.of(row.value)
                # Events under the empty name are only listed as unread, and no wait takes them.
                if not row.key.startswith(keys.events(*self._job, "")):
                    self._events.setdefault(event.name, deque()).append((row.key, event))
        for name in self._events:
            self._note_first(name)
        for key, event in self._given_back.items():
            self.give_back(key, event)

    def give_back(self, key: bytes, event: Event) -> None:
        """Let a later wait take an event again, in its original order."""
        self._given_back[key] = event
        if self._has_all or event.name in self._events:
            events = dict(self._events.get(event.name, ())) | {key: event}
            self._events[event.name] = deque(sorted(events.items()))
            self._note_first(event.name)

    def _note_first(self, name: str) -> None:
        """Add the first event of a name to the heap `_firsts`, if there is one."""
        events = self._events.get(name)
        if events:
            _, first = events[0]
            heappush(self._firsts, (first.sent_at, name))

    def _first_event(self) -> WaitResult | None:
        """Return the earliest event that a call waits for."""
        while self._firsts:
            sent_at, name = self._firsts[0]
            calls = self._by_name.get(name)
            events = self._events[name]
            if calls and events:
                key, event = events[0]
                if event.sent_at == sent_at:
                    return WaitResult(sent_at, next(iter(calls)), key, event)
            heappop(self._firsts)
        return None

    def peek(self) -> WaitResult | None:
        """Return the earliest thing that has happened, by the last read."""
        candidates = []
        if self._outcomes:
            key, outcome = self._outcomes[0]
            call = self._by_nonce.get(self.nonce_in(key))
            candidates.append(WaitResult(outcome.at, call, key, outcome))
        event = self._first_event()
        if event is not None:
            candidates.append(event)
        due = self.due
        if due is not None and due <= self.read_at:
            _, _, timed_call = self._timers[0]
            candidates.append(WaitResult(due, timed_call))
        return min(candidates, key=lambda candidate: candidate.at, default=None)

    def take(self, result: WaitResult) -> None:
        """Remove the row that `peek` has returned."""
        if isinstance(result.content, Event):
            key, _ = self._events[result.content.name].popleft()
            self._given_back.pop(key, None)
            self._note_first(result.content.name)
        elif result.content is not None:
            self._outcomes.popleft()
