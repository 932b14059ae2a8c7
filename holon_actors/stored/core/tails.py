"""Decides whether a host can answer a follower from memory.

A followed key has a *tail*: the number of its newest stored event, and the latest few events.
Whatever a tail lacks comes from the store, so only the delay of a follower depends on it.
"""

from collections import deque
from collections.abc import Sequence
from itertools import islice

PAGE_BYTES = 1 << 20  # A page of a history ends with the event that exceeds this.
PAGE_EVENTS = 1_000


class Tail:
    """The end of one key's history, as far as this host knows that the store has it."""

    __slots__ = ("_events", "_size", "newest")

    def __init__(self) -> None:
        self.newest: int | None = None  # This is None until the first read or write has ended.
        self._events: deque[bytes] = deque()  # The last of these has the number `newest`.
        self._size = 0

    def find_events(self, after: int) -> list[bytes] | None:
        """Return the events behind a number, or None if only the store can tell.

        With an empty list, the follower has to wait.
        """
        if self.newest is None:
            return []
        count = self.newest - after
        if not 0 <= count <= len(self._events):
            return None
        return list(islice(reversed(self._events), count))[::-1]

    def is_ahead_of(self, newest: int) -> bool:
        """Return whether this tail has seen events beyond a number."""
        return self.newest is not None and newest < self.newest

    def advance(self, newest: int, events: Sequence[bytes]) -> bool:
        """Note that the store has the events up to `newest`, of which `events` are the last.

        Return whether that is news.
        """
        is_unchanged = newest == self.newest and not events
        if self.is_ahead_of(newest) or is_unchanged:
            return False
        if newest - len(events) != self.newest:
            self.forget_events()
        self.newest = newest
        self._events += events
        self._size += sum(map(len, events))
        while len(self._events) > 1 and self._exceeds_page:
            self._size -= len(self._events.popleft())
        return True

    @property
    def _exceeds_page(self) -> bool:
        return len(self._events) > PAGE_EVENTS or self._size > PAGE_BYTES

    def forget_events(self) -> None:
        """Free the memory of the events."""
        self._events.clear()
        self._size = 0
