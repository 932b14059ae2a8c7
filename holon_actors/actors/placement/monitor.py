"""Works out at home what a remote child is doing on its host, for snapshots and tools.

Home knows which messages are *in flight*: sent to the host, and not reported as handled. The oldest
of them is being handled, and the others are unread. That holds even if the handler blocks the host.
The host reports only what home cannot know: the messages that were sent on the host itself, such as
those of timers.

Reading the clock would add to the cost of each message. So both sides take a sample every
`SAMPLE_S`, and an age may be too low by that much.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.inspection.backlog import Activity
from holon_actors.actors.kernel.mailbox import opened

if TYPE_CHECKING:
    from holon_actors.actors.placement.decisions import Window
    from holon_actors.actors.system import ActorSystem

SAMPLE_S = 1.0


class Sampler:
    """Calls `sample()` on the values of `subjects` periodically, from `start` until it is empty."""

    def __init__(self, system: ActorSystem, subjects: Mapping[int, Any]) -> None:
        self._system = system
        self._subjects = subjects
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Schedule the next sample, unless that was done."""
        if self._timer is None and self._subjects:
            system = self._system
            self._timer = system.loop.call_later(
                SAMPLE_S, self._sample, context=system._context.copy()
            )

    def close(self) -> None:
        """Take no further sample."""
        if self._timer is not None:
            self._timer.cancel()

    def _sample(self) -> None:
        self._timer = None
        for subject in tuple(self._subjects.values()):
            subject.sample()
        self.start()


class Monitor:
    """The activity of one actor on one host. `window` has its messages in flight."""

    def __init__(self, window: Window, clock: Callable[[], float]) -> None:
        self._window = window
        self._clock = clock
        # When a sample first saw each message in flight, by the message's number.
        self._seen_at: dict[int, float] = {}
        self._oldest_number = 0  # The oldest message in flight at the last sample.
        self._oldest_since = 0.0  # When a sample first saw that message as the oldest.
        # What the host has last reported about the messages that were sent there.
        self._local_message: str | None = None
        self._local_since = 0.0
        self._local_unread = 0
        self._calls = 0
        self.is_holding_back = False  # The actor is about to move, and starts no message in flight.

    def sample(self) -> None:
        """Note which messages are in flight now."""
        in_flight = self._window.in_flight
        if not in_flight and not self._seen_at:
            return
        now = self._clock()
        self._seen_at = {number: self._seen_at.get(number, now) for number in in_flight}
        oldest_number = next(iter(in_flight), 0)
        if oldest_number != self._oldest_number or self._local_message is not None:
            self._oldest_number = oldest_number
            self._oldest_since = now

    def note_local(self, message: str | None, age_s: float, unread: int, calls: int) -> None:
        """Record the host's report LOCAL_WORK."""
        self._local_message = message
        self._local_since = self._clock() - age_s
        self._local_unread = unread
        self._calls = calls

    def busy_since(self) -> float | None:
        """Return when the current handler started, or None if the actor is idle."""
        if self._local_message is not None:
            return self._local_since
        oldest_number = next(iter(self._window.in_flight), None)
        if oldest_number is None or self.is_holding_back:
            return None
        return self._oldest_since if oldest_number == self._oldest_number else self._clock()

    def added_to(self, at_home: Activity, *, is_handling: bool) -> Activity:
        """Return the whole activity, given that of the mailbox at home.

        `is_handling` is False while the actor has no instance that could be in a handler.
        """
        unread = list(self._window.in_flight.items())
        processed = max(0, at_home.processed - len(unread))
        message = self._local_message
        if message is None and unread and is_handling and not self.is_holding_back:
            _, item = unread.pop(0)
            message = type(opened(item)[0]).__name__

        oldest_at = at_home.oldest_at
        if unread:
            number, _ = unread[0]
            seen_at = self._seen_at.get(number, self._clock())
            oldest_at = seen_at if oldest_at is None else min(seen_at, oldest_at)
        return Activity(
            unread=at_home.unread + len(unread) + self._local_unread,
            processed=processed,
            message=message,
            started_at=None if message is None else self.busy_since(),
            oldest_at=oldest_at,
            calls=self._calls,
        )
