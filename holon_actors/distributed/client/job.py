"""A job that was submitted."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.results import result_of
from holon_actors.jobs import Progress

__all__ = ["Job", "Progress"]


class Job:
    """A job of a coordinator. `await job` returns its result, or raises its error."""

    def __init__(self, contact: Contact, opened: OpenedJob) -> None:
        self._contact = contact
        self._opened = opened
        self._result: tuple[()] | tuple[Any] = ()  # once it is known

    @property
    def id(self) -> str:
        """The ID by which any client can find the job."""
        return self._opened.opened.id

    @property
    def progress(self) -> Progress:
        """The job's progress, as last reported to this client."""
        return Progress(self._opened.received.count, self._opened.total)

    @property
    def status(self) -> str:
        """Return "running", "done", "failed" or "cancelled"."""
        ended = self._opened.ended
        return "running" if ended is None else ended.status

    def cancel(self) -> None:
        """Cancel the job, for all clients."""
        self._contact.cancel(self._opened)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._awaited().__await__()

    async def _awaited(self) -> Any:
        if not self._result:
            self._result = (await result_of(self._contact, self._opened),)
        return self._result[0]
