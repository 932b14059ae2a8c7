"""Decides between the commit of a step with `transaction=` and a job that gives the step up.

A timeout or a cancellation cannot stop a thread, nor a commit that was sent. So the job first calls
`StepTransaction.give_up`, and waits for the decision. Either the attempt can never commit, and the
job goes on with its timeout. Or the commit stands, and the job takes the step's result.

Two mechanisms keep an attempt from committing. A `CommitGate` works on any store, but only within
the engine's process. On PostgreSQL the attempt's receipt is fenced too (see `receipts`), which also
reaches a worker process.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from holon_actors.durable.client import fence_receipt
from holon_actors.persistence.connection import BackgroundTasks, StoreConnection
from holon_actors.storage.store import Row

# An attempt that has committed although it was given up gets this long to close its resources.
# Those may still run hooks, such as the ones of Django's `on_commit`.
_AFTER_COMMIT_S = 5.0


class CommitGate:
    """Lets either the attempt `enter` to commit, or the job `close`, whichever comes first."""

    def __init__(self) -> None:
        self.is_entered = False
        self._is_closed = False
        self._lock = threading.Lock()

    def enter(self) -> bool:
        """Return whether the attempt may commit."""
        with self._lock:
            self.is_entered = not self._is_closed
            return self.is_entered

    def close(self) -> None:
        """Reject a later `enter`."""
        with self._lock:
            self._is_closed = True

    def __reduce__(self) -> tuple[Any, ...]:
        # A lock cannot reach a worker process, which therefore gets a gate that stays open.
        return CommitGate, ()


class StepTransaction:
    """The transaction of one attempt. `on_fenced` is called once it is known not to commit."""

    def __init__(
        self, connection: StoreConnection, tasks: BackgroundTasks, on_fenced: Callable[[], None]
    ) -> None:
        self.gate = CommitGate()
        self.is_given_up = False
        self.is_fenced = False  # True once it is certain that the attempt does not commit.
        self._connection = connection
        self._tasks = tasks
        self._on_fenced = on_fenced
        self._receipt: Row | None = None
        self._time_limit: asyncio.Timeout | None = None

    @property
    def is_committing(self) -> bool:
        """True if the attempt is known to have started its commit."""
        return self.gate.is_entered and not self.is_fenced

    @asynccontextmanager
    async def running(self, receipt: Row) -> AsyncIterator[None]:
        """Enclose an attempt that has a receipt. Raises `TimeoutError` if the attempt is given up,
        has committed nevertheless, and then does not finish.
        """
        self._receipt = receipt
        try:
            async with asyncio.timeout(None) as self._time_limit:
                yield
        finally:
            self._time_limit = None

    def give_up(self) -> None:
        """Keep the attempt from committing. Unless that makes it `is_fenced`, now or later, it has
        committed, and the step finishes with its result.
        """
        if self.is_given_up:
            return
        self.is_given_up = True
        self.gate.close()
        if self._receipt is None:
            self.is_fenced = not self.gate.is_entered
        else:
            self._tasks.spawn(self._fence(self._receipt))

    async def _fence(self, receipt: Row) -> None:
        result = await fence_receipt(self._connection, receipt.key, receipt.stamp)
        if not result:
            self.is_fenced = True
            self._on_fenced()
        elif self._time_limit is not None:
            self._time_limit.reschedule(self._connection.loop.time() + _AFTER_COMMIT_S)
