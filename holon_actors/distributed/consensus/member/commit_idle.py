"""Detects that a leader has committed nothing for 2 ms, so that it can announce its commit index.

Followers learn the commit index from the next append request. After the last command of a burst
there is no next request, and they would have to wait for a heartbeat. The timer also serves
followers that did not have the entry yet when it was committed.
"""

import asyncio
from collections.abc import Callable

# This is longer than a client takes to send its next command after the result of the last one.
_IDLE_S = 0.002


class CommitIdleTimer:
    """Calls `idle` once after a commit that is not followed by another one within 2 ms."""

    __slots__ = ("_again", "_idle", "_loop", "_timer")

    def __init__(self, loop: asyncio.AbstractEventLoop, idle: Callable[[], None]) -> None:
        self._loop = loop
        self._idle = idle
        self._timer: asyncio.TimerHandle | None = None
        self._again = False  # there was a commit since the timer was started

    def committed(self) -> None:
        """Restart the timer: the commit index has advanced, or a follower has caught up."""
        if self._timer is None:
            self._timer = self._loop.call_later(_IDLE_S, self._on_timer)
        else:
            self._again = True

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _on_timer(self) -> None:
        self._timer = None
        if self._again:
            self._again = False
            self.committed()
        else:
            self._idle()
