"""Leases for the slots of an engine. The table of leases is the only record of what is running.

No separate counter exists that could disagree with the table. A lease names its executor and its
start. Each lease is released exactly once; a second release is a bug and raises `LeaseNotHeld`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Generic, Literal, TypeVar

if TYPE_CHECKING:
    from holon_actors.runtime.gates import Permit

__all__ = ["LeaseNotHeld", "LeaseTable", "SlotLease"]

J = TypeVar("J")

LeaseState = Literal["running", "abandoned", "waiting"]


class LeaseNotHeld(AssertionError):
    """A lease was released or suspended while it was not held. This is a bug in the runtime."""


@dataclass(slots=True, eq=False)
class SlotLease(Generic[J]):
    """The right to occupy a slot, with the jobs that an executor runs there in turn."""

    number: int
    isolation: str
    jobs: deque[J]  # the jobs that have not started
    granted_at: float  # loop time
    since: float  # start of the current job, in loop time
    owner: J | None = None  # the current job
    executor: object = None  # the executor that runs the jobs
    state: LeaseState = "running"
    permits: tuple[Permit, ...] = ()  # of its only job, if that has a limit
    hops: int = 0  # stages in threads and processes that have not ended; they keep the slot
    ended: int | None = None  # the number of jobs, once the lease waits for those stages only
    worked_s: float | None = None  # of its thread, without the waits to hand it over and back


@dataclass(slots=True)
class LeaseTable(Generic[J]):
    """The leases of an engine, in the order of their grants.

    Only `resume` may exceed `limit`: a waiting parent takes its slot back when the last child ends,
    just before the child's slot is released.
    """

    limit: int
    _held: dict[int, SlotLease[J]] = field(default_factory=dict)
    _granted: int = 0

    def __len__(self) -> int:
        return len(self._held)

    def __iter__(self) -> Iterator[SlotLease[J]]:
        return iter(self._held.values())

    def __contains__(self, lease: SlotLease[J]) -> bool:
        return lease.number in self._held

    @property
    def free(self) -> int:
        """The number of leases that can be granted now."""
        return max(self.limit - len(self._held), 0)

    def grant(self, isolation: str, jobs: deque[J], now: float) -> SlotLease[J]:
        """Occupy a free slot."""
        assert len(self._held) < self.limit
        self._granted += 1
        lease = SlotLease(self._granted, isolation, jobs, now, now)
        self._held[lease.number] = lease
        return lease

    def grant_suspended(self, isolation: str, jobs: deque[J], now: float) -> SlotLease[J]:
        """Return a lease that has no slot yet. `resume` gives it one."""
        self._granted += 1
        return SlotLease(self._granted, isolation, jobs, now, now, state="waiting")

    def release(self, lease: SlotLease[J]) -> None:
        """Free the slot. Raises `LeaseNotHeld` if it was freed before."""
        if self._held.pop(lease.number, None) is None:
            raise LeaseNotHeld(f"lease {lease.number} is not held")

    def suspend(self, lease: SlotLease[J]) -> None:
        """Free the slot while its job waits for other jobs. Raises `LeaseNotHeld`."""
        self.release(lease)
        lease.state = "waiting"

    def resume(self, lease: SlotLease[J]) -> None:
        """Occupy a slot again for a suspended lease."""
        if lease.state != "waiting":
            raise LeaseNotHeld(f"lease {lease.number} was not suspended")
        lease.state = "running"
        self._held[lease.number] = lease
