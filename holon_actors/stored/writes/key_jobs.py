"""Creates the jobs that the keys of one host have committed, and applies their other calls.

`persistence.submits.job_calls` has the terms.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Sequence

from holon_actors.errors import ConfigError
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Name
from holon_actors.persistence.submits.job_calls import KeyCalls, MissedJobs
from holon_actors.persistence.submits.outbox import start_job
from holon_actors.storage.store import Row

_logger = logging.getLogger("holon_actors.durable")


class KeyJobs:
    """`apply_staged` creates the jobs that applications have committed in their transactions."""

    def __init__(
        self, connection: StoreConnection, apply_staged: Callable[[], Awaitable[object]]
    ) -> None:
        self._connection = connection
        self._missed_jobs = MissedJobs(connection, apply_staged)
        self._has_reported_damage = False

    async def start_jobs(self, rows: Iterable[Row]) -> None:
        """Turn rows of the outbox into jobs, each once. Any engine with the flow runs them."""
        await asyncio.gather(*(start_job(self._connection, row) for row in rows))

    async def apply_calls(
        self,
        name: Name,
        rows: Sequence[Row] = (),
        permit: bytes = b"",
        unknown_until: float = math.inf,
    ) -> bool:
        """Apply the calls of a key. Return False if a damaged row holds some of them up.

        The key's host gives the `rows` that it has just written, and its `permit`. The store may
        have further ones up to the time `unknown_until`, which is 0 if it has none.
        """
        calls = KeyCalls(self._connection, name, self._missed_jobs, permit)
        try:
            await (calls.apply_stored(unknown_until) if unknown_until else calls.apply(rows))
        except ConfigError as error:
            if not self._has_reported_damage:
                self._has_reported_damage = True
                _logger.error("%s: its calls for jobs have to wait: %s", name, error)
            return False
        return True
