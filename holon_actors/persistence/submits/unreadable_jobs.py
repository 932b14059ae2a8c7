"""Skips the jobs whose rows are damaged."""

import logging

from holon_actors.persistence.rows import JobRows
from holon_actors.storage.store import Row

_log = logging.getLogger("holon_actors.durable")


class Unreadable:
    """Decodes the rows of jobs. A row that cannot be read is skipped, and logged once."""

    def __init__(self) -> None:
        self.keys: set[bytes] = set()

    def job_of(self, row: Row | None) -> JobRows | None:
        """Return the job in a row, or None if there is no row or it cannot be read."""
        if row is None:
            return None
        try:
            return JobRows.of(row)
        except Exception as error:  # noqa: BLE001
            # One damaged row must not stop other jobs.
            if row.key not in self.keys:
                self.keys.add(row.key)
                name = row.key[1:-2].decode(errors="replace")
                _log.error("job %r is skipped, as its row cannot be read: %r", name, error)
            return None
