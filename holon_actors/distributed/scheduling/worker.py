"""What a scheduler knows of one worker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from holon_actors.distributed.scheduling.job_tasks import FlowKey
from holon_actors.mesh.balancing.member import Member

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.lease import Lease

__all__ = ["ANY_FLOW", "WorkerLoad"]

ANY_FLOW: FlowKey = ("*", None)  # of workers that are sent the code of flows
_AHEAD_BELOW_S = 0.2  # of batches: with longer ones, what waits at a worker could run elsewhere


class WorkerLoad:
    """A worker, and what it has to do.

    Invariant: its members are usable just when `has_room` is true.
    """

    __slots__ = (
        *("draining", "flows", "leases", "name", "reserved", "resting", "members", "slots", "used"),
    )

    def __init__(self, name: str, slots: int, flows: Mapping[FlowKey, bool]) -> None:
        self.name = name
        self.slots = slots  # calls that it runs at a time
        self.flows = _by_any_version(flows)
        self.used = 0  # slots of all leases; more than `slots` if some wait there
        self.leases: dict[int, Lease] = {}
        self.members: dict[FlowKey, Member] = {}  # its place among the workers that have a flow
        self.draining = False
        self.reserved = False  # for a task that has to run alone
        self.resting = False  # it has refused a batch

    def change_flows(self, flows: Mapping[FlowKey, bool]) -> None:
        """Serve other flows from now on."""
        self.flows = _by_any_version(flows)

    def serves(self, flow: FlowKey) -> bool:
        """Return whether the worker runs a flow."""
        return flow in self.flows or ANY_FLOW in self.flows

    def may_repeat(self, flow: FlowKey) -> bool:
        """Return whether a task of a flow may run twice."""
        return self.flows.get(flow, True)

    def is_idle(self) -> bool:
        """Return whether the worker has nothing to do, and takes tasks."""
        return not (self.used or self.draining or self.resting)

    def has_room(self) -> bool:
        """Return whether another batch may be sent. Short ones are sent ahead, so that the worker
        never waits for the next.
        """
        if self.draining or self.reserved or self.resting:
            return False
        return self.used < (2 * self.slots if self._is_quick() else self.slots)

    def _is_quick(self) -> bool:
        return all(
            lease.job.pace_s is not None
            and lease.job.pace_s * (lease.span[1] - lease.span[0]) < _AHEAD_BELOW_S
            for lease in self.leases.values()
        )

    def update(self) -> None:
        """Enable or disable its pool members after its load has changed."""
        has_room = self.has_room()
        for member in self.members.values():
            member.in_flight = 100 * self.used // self.slots  # percent, as workers differ in size
            if has_room:
                member.pool.use(member)
            else:
                member.pool.leave_out(member)


def _by_any_version(flows: Mapping[FlowKey, bool]) -> dict[FlowKey, bool]:
    """Return the flows, also without their version: a job that names none takes any."""
    return {(name, None): again for (name, _), again in flows.items()} | dict(flows)
