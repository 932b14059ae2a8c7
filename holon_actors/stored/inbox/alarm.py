"""The timer of a loaded key that has reminders or a retry. It only has the key sent a wake."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from holon_actors.persistence.connection import Cancellable

if TYPE_CHECKING:
    from holon_actors.stored.writes.key_state import StoredKey

# This host's clock may be slow. So a wait of more than `_EXACT_S` ends early by this part of the
# rest, and is planned again.
_EARLY_PART = 0.01
_EXACT_S = 10.0


class Alarm:
    """Rings while its key has an actor. An alarm *rings* from its time until its wake has ended."""

    __slots__ = ("_due", "_is_ringing", "_timer", "key")

    def __init__(self, key: StoredKey) -> None:
        self.key = key
        self._is_ringing = False
        self._timer: Cancellable | None = None
        self._due = math.inf

    def set(self, due: float) -> None:
        """Ring no later than `due`. So a reminder that is pushed back costs no new timer."""
        if due >= self._due or self._is_ringing:
            return
        self.cancel()
        states = self.key.states
        early_s = max(due - states.connection.now() - _EXACT_S, 0) * _EARLY_PART
        self._timer = states.connection.call_at(due - early_s, self._ring, states.system._context)
        self._due = due

    def cancel(self) -> None:
        """Do not ring until the next `set`."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._due = math.inf

    def end_ringing(self) -> None:
        """Note that the wake has ended, and plan the next."""
        self._is_ringing = False
        self.key.reset_alarm()

    def _ring(self) -> None:
        self.cancel()
        key = self.key
        next_due = key.find_next_reminder_time()
        if next_due is None:
            return
        if next_due > key.states.connection.now():
            self.set(next_due)
        else:
            self._is_ringing = True
            key.states.waker.add_ringing(self)
