"""What all parts of claiming know of their engine, and of the jobs that it has in memory."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import Head, JobRows, keys
from holon_actors.flows import Flow
from holon_actors.storage.store import Range, Row, Snapshot, Write

__all__ = ["Claimer", "OwnedJob"]


class OwnedJob(Protocol):
    """A job in the memory of its owner."""

    @property
    def head(self) -> Head:
        """The job's row, with the changes that are not written yet."""

    def note_inbox_marker(self, key: bytes) -> None:
        """Have the job read its inbox, and then delete this marker."""

    def confirm_ownership(self) -> None:
        """Have the job write its row, which fails if another engine has taken it over."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Claimer:
    """An engine that claims jobs. No caller waits for its reads and writes, so they also retry
    after a `ConfigError`.
    """

    connection: StoreConnection
    registry: Registry
    leases: Leases
    capacity: Capacity
    owned: Mapping[str, OwnedJob]  # by id
    # Claims a job without an owner. The future is True once the claim is committed. It returns None
    # for a job that this engine cannot take.
    claim: Callable[[JobRows], asyncio.Future[bool] | None]
    unreadable: Unreadable = field(default_factory=Unreadable)

    def flow_names(self) -> tuple[str, ...]:
        """Return the flows of which the engine may run jobs."""
        return self.registry.names(self.leases.peers)

    def flow_of(self, head: Head) -> Flow[Any, Any] | None:
        """Return the flow on which a job runs here, or None if it is for another engine."""
        return self.registry.flow_of(head, self.leases.peers)

    def flow_for(self, name: str, version: bytes) -> Flow[Any, Any] | None:
        """Like `flow_of`, for a name and the version of a key."""
        return self.registry.flow_for(name, version, self.leases.peers)

    async def jobs(self, ids: Iterable[str]) -> list[JobRows | None]:
        """Return the jobs with these ids, and None for each that is missing or unreadable."""
        rows = await self.get([keys.head(job_id) for job_id in ids])
        return [self.unreadable.job_of(row) for row in rows]

    async def get(self, wanted: Sequence[bytes]) -> list[Row | None]:
        """Return the rows with these keys."""
        return await self.connection.get(wanted)

    async def read(self, ranges: Sequence[Range]) -> Snapshot:
        """Return the rows of these ranges."""
        return await self.connection.read(ranges)

    def write(self, write: Write) -> asyncio.Future[bool]:
        """Commit a write. The result is False if its guard does not hold."""
        return self.connection.write(write)
