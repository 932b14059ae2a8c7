"""Gives writers the results of a commit, so that they run while the next commit waits for the disk.

The thread of a SQLite store needs the GIL between its statements. Writers that continued at once
would keep it until they all wait again, and the event loop would then be idle during the commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from holon_actors.storage.store import Store
from holon_actors.util.green_threads import threads_are_green

__all__ = ["CommitResults"]

Results = Sequence[tuple[asyncio.Future[bool], bool]]

_DELAY_MAX_S = 0.003  # the next commit may have to wait for another process


class CommitResults:
    """Delivers results in the order of their commits. It never blocks the event loop."""

    def __init__(self, store: Store, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        # See `SqliteStore.before_sync`.
        self._before_sync: set[Callable[[], None]] | None = getattr(store, "before_sync", None)
        self._delayed: Results = ()
        self._timer: asyncio.TimerHandle | None = None

    def deliver(self, results: Results, *, large_commit_follows: bool) -> None:
        """Deliver results now, or when the commit that follows begins to wait for the disk."""
        self.flush()
        if large_commit_follows and self._before_sync is not None and not threads_are_green():
            self._delayed = results
            self._timer = self._loop.call_later(_DELAY_MAX_S, self.flush)
            self._before_sync.add(self._flush_from_thread)
        else:
            _set_results(results)

    def flush(self) -> None:
        """Deliver the delayed results."""
        if self._timer is None or self._before_sync is None:
            return
        self._before_sync.discard(self._flush_from_thread)
        self._timer.cancel()
        self._timer = None
        results, self._delayed = self._delayed, ()
        _set_results(results)

    def _flush_from_thread(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self.flush)


def _set_results(results: Results) -> None:
    for future, is_applied in results:
        if not future.done():
            future.set_result(is_applied)
