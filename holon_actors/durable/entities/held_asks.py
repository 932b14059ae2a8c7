"""Decides when an ask may be handled that comes after stored messages. No I/O, and no clock.

An ask always waits for the sends of its own caller. It waits for other messages only during the
first second of a backlog, so that a program sees what its other tasks have just sent.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Generic, TypeVar

__all__ = ["HeldAsks"]

T = TypeVar("T")

_SHORT_BACKLOG_S = 1.0
_SENDERS_AHEAD_S = 1.0  # of the store's clock


@dataclass(slots=True)
class _Held(Generic[T]):
    ask: T
    sent_until: float  # infinite until the first read, if the caller does not know it
    first_read: int  # the number of the first read that has all sends of its caller


class HeldAsks(Generic[T]):
    """The asks that wait for the inbox of one entity. `now` is always the local time."""

    def __init__(self) -> None:
        self._held: list[_Held[T]] = []
        self._reads = 0
        self._backlog_since: float | None = None

    def __bool__(self) -> bool:
        return bool(self._held)

    def is_backlog_long(self, now: float) -> bool:
        """Return whether asks overtake the messages of others."""
        return self._backlog_since is not None and now - self._backlog_since >= _SHORT_BACKLOG_S

    def add(self, ask: T, sent_until: float) -> None:
        """Hold an ask whose caller has sent messages up to this time of the store, or none (0)."""
        self._held.append(_Held(ask, sent_until, self._reads + 1))

    def start_read(self, now: float) -> None:
        """Note that a read of the inbox starts."""
        self._reads += 1
        if self._backlog_since is None:
            self._backlog_since = now

    def take_ready(self, read_at: float, next_at: float, now: float, *, has_more: bool) -> list[T]:
        """Remove the asks that may be handled, after the messages of a read at the store's time
        `read_at`. The next message that could be handled was sent at `next_at`, or later.
        """
        overtakes = not has_more or self.is_backlog_long(now)
        if not has_more:
            self._backlog_since = None
        for each in self._held:
            if each.sent_until == inf and each.first_read <= self._reads:
                each.sent_until = read_at + _SENDERS_AHEAD_S
        return self._take(
            lambda each: overtakes and each.first_read <= self._reads and each.sent_until < next_at
        )

    def take(self, is_wanted: Callable[[T], bool]) -> list[T]:
        """Remove some asks, whatever they wait for."""
        return self._take(lambda each: is_wanted(each.ask))

    def _take(self, is_wanted: Callable[[_Held[T]], bool]) -> list[T]:
        taken: list[_Held[T]] = []
        kept: list[_Held[T]] = []
        for each in self._held:
            (taken if is_wanted(each) else kept).append(each)
        self._held = kept
        return [each.ask for each in taken]
