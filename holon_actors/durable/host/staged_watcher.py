"""Has an engine apply the calls that applications commit."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from holon_actors.durable.client import StagedCalls
from holon_actors.durable.host.job_runner import JobRunner
from holon_actors.errors import ConfigError
from holon_actors.storage.store import Range, Row

__all__ = ["StagedWatcher"]

_STUCK = "the calls from transactions could not be applied"

_log = logging.getLogger("holon_actors.durable")


class StagedWatcher:
    """A `Watcher` of the poller. It works beside the polls, so that many calls delay no claim."""

    timers: Sequence[bytes] = ()

    def __init__(self, calls: StagedCalls, runner: JobRunner) -> None:
        self._connection = runner.connection
        self._calls = calls
        self._last_keys: set[bytes] = set()
        self._tasks = runner.tasks
        self._on_applied = runner.poll_soon
        self._is_busy = False
        self._failure = ""

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""
        return [] if self._is_busy else [self._calls.next_range()]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""
        for found in rows:
            before, self._last_keys = self._last_keys, {row.key for row in found}
            if before - self._last_keys:
                self._connection.note_success(_STUCK)
        if any(rows):
            self._connection.watch(_STUCK)
            self._is_busy = True
            self._tasks.spawn(self._apply(rows[0]))

    async def _apply(self, rows: Sequence[Row]) -> None:
        try:
            if await self._calls.apply(rows):
                self._on_applied()
            else:  # all of them are skipped
                self._connection.note_success(_STUCK)
        except ConfigError as error:
            if str(error) != self._failure:
                _log.error("calls from transactions cannot be applied, retrying: %s", error)
            self._failure = str(error)
        finally:
            self._is_busy = False
