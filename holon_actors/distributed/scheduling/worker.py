"""What a scheduler knows of one worker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, TypeVar

from holon_actors.distributed.scheduling.lease import SLOT
from holon_actors.distributed.scheduling.needs import ANY_FLOW, ANY_LABEL, FlowKey, Needs, Offer
from holon_actors.mesh.balancing.member import Member

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.flow_work import FlowWork
    from holon_actors.distributed.scheduling.lease import Lease

__all__ = ["ANY_FLOW", "WorkerLoad"]

T = TypeVar("T")


class WorkerLoad:
    """A worker, and what it has to do.

    Invariant: its members are usable just when `has_room` is true.
    """

    __slots__ = (
        "alone",
        "busy",
        "code",
        "draining",
        "extra",
        "flows",
        "has_ended",
        "leases",
        "least_weight",
        "load",
        "members",
        "name",
        "offer",
        "reserved",
        "resting",
        "slots",
        "used",
    )

    def __init__(self, name: str, slots: int, flows: Mapping[FlowKey, bool], offer: Offer) -> None:
        self.name = name
        self.change(slots, flows, offer)
        self.used = 0  # slots of all leases; more than `slots` if some wait there
        self.load = 0  # the weights of all leases
        self.extra = 0  # slots that waiting tasks have freed, less those that others block
        self.leases: dict[int, Lease] = {}
        self.alone: set[int] = set()  # the leases beside which nothing else may run
        self.members: dict[FlowWork, Member] = {}  # its place among the workers that can do a job
        self.has_ended = False  # a lease, since the scheduler has last looked for slow ones
        self.draining = False
        self.reserved = False  # for a task that has to run alone
        self.resting = False  # it has refused a batch
        self.busy = False  # its process lives, but does not respond

    def change(self, slots: int, flows: Mapping[FlowKey, bool], offer: Offer) -> None:
        """Have other slots, flows or labels from now on."""
        self.slots = slots  # calls that it runs at a time
        self.flows = _by_any_version(flows)
        self.code = _by_any_version(offer.code)
        self.offer = offer
        self.least_weight = max(1, SLOT // max(2, offer.ahead))

    def has_flow(self, flow: FlowKey) -> bool:
        """Return whether the worker runs a flow."""
        return flow in self.flows or ANY_FLOW in self.flows

    def serves(self, needs: Needs) -> bool:
        """Return whether the worker can run the tasks of a job."""
        offer = self.offer
        return (
            (offer.is_current or needs.leaves is None)
            and (needs.labels <= offer.labels or ANY_LABEL in offer.labels)
            and all(map(self.has_flow, needs.flows))
        )

    def code_of(self, needs: Needs) -> str:
        """Return the fingerprints of the flows of a job, or "" if the worker has not told them."""
        known = [self.code.get(flow, "") for flow in needs.flows]
        return ",".join(known) if all(known) else ""

    def may_repeat(self, needs: Needs) -> bool:
        """Return whether a task of a job may run twice."""
        if needs.leaves is None:
            return self.flows.get(needs.flow, True)
        return all(self.flows.get(flow, True) for flow in needs.leaves)

    def is_idle(self) -> bool:
        """Return whether the worker has nothing to do, and takes tasks."""
        return not (self.used or self.extra < 0) and self.takes_tasks() and self.slots > 0

    def running(self) -> int:
        """Return how many batches and cancelled tasks it has, but for those that wait for jobs."""
        return len(self.leases) - self.extra

    def has_room(self) -> bool:
        """Return whether another batch may be sent. Short ones weigh less than a slot, so that the
        worker never waits for the next.
        """
        if self.reserved or not self.takes_tasks():
            return False
        return self.running() <= 0 if self.alone else self.load < SLOT * (self.slots + self.extra)

    def takes_tasks(self) -> bool:
        """Return whether it may be sent tasks once it has room."""
        return not (self.draining or self.resting or self.busy)

    def update(self) -> None:
        """Enable or disable its pool members after its load has changed."""
        if not self.has_room():
            for member in self.members.values():
                member.pool.leave_out(member)
            return
        share = 100 * self.load // (self.slots + self.extra)  # as workers differ in size
        for member in self.members.values():
            member.in_flight = share
            member.pool.use(member)


def _by_any_version(flows: Mapping[FlowKey, T]) -> dict[FlowKey, T]:
    """Return the flows, also without their version: a job that names none takes the last."""
    return {(name, None): value for (name, _), value in flows.items()} | dict(flows)
