"""Where a coordinator keeps durable jobs.

A *durable* job is one that was submitted, and outlives its client. `JobStore` is the interface.
`MemoryJobStore` serves a single coordinator, and `replicated_store` serves several.
"""

from collections.abc import Callable
from typing import Any, Protocol

from holon_actors.distributed.coordinator.job_table import Change, JobTable


class JobStore(Protocol):
    """Keeps the job table. A change counts once it is committed."""

    result_bytes_max: int | None  # the largest result that one change can hold, if there is a limit

    @property
    def table(self) -> JobTable: ...

    def commit(self, change: Any, then: Callable[[BaseException | None], None]) -> None:
        """Change the table, and call `then` afterwards, at once or later, with the error if it
        could not be done. Changes are made in the order in which they are given.
        """
        ...


class MemoryJobStore:
    """Keeps jobs as long as the coordinator lives."""

    result_bytes_max: int | None = None

    def __init__(self) -> None:
        self.table = JobTable()

    def commit(self, change: Any, then: Callable[[BaseException | None], None]) -> None:
        """Change the table."""
        self.table.apply(Change(1, change))
        then(None)
