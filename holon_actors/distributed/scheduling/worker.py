"""What a scheduler knows of one worker: what it offers, what jobs need of it, and the tasks that it
has.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from holon_actors.distributed.scheduling.spans import Span, Spans
from holon_actors.mesh.balancing.member import PoolMember

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.flow_work import FlowWork
    from holon_actors.distributed.scheduling.job_tasks import JobTasks


SLOT = 64  # the weight of a batch that fills a slot
QUICK_S = 0.2  # of batches: with longer ones, what waits at a worker could run elsewhere
_AHEAD_S = 0.01  # of tiny batches that are sent ahead for one slot

FlowKey = tuple[str, str | None]  # name and version

ANY_FLOW: FlowKey = ("*", None)  # of workers that are sent the code of flows
ANY_LABEL = "*"

T = TypeVar("T")


# Tasks that a worker has for the moment.


@dataclass(slots=True, eq=False)
class Lease:
    """A batch of tasks, sent to one worker."""

    number: int
    job: JobTasks
    worker: WorkerLoad
    span: Span
    slots: int  # that it takes of the worker
    weight: int
    started: float
    may_repeat: bool  # its tasks may run twice
    is_copy: bool = False  # of tasks that another worker has had for too long
    is_copied: bool = False
    is_recalled: bool = False
    left: Spans = field(init=False)

    def __post_init__(self) -> None:
        self.left = Spans.of(*self.span)


def weight_of(expected_s: float | None, least: int) -> int:
    """Return the weight of a batch. Two quick ones fill a slot, and many more if they are tiny."""
    if expected_s is None or expected_s >= QUICK_S:
        return SLOT
    return max(least, min(SLOT // 2, int(SLOT * expected_s / _AHEAD_S)))


# What a job needs of a worker, and what a worker offers.


class Needs(NamedTuple):
    """The flows and labels that a worker must have to run the tasks of a job."""

    flow: FlowKey
    leaves: tuple[FlowKey, ...] | None = None  # of a composition, which `flow` only describes
    labels: frozenset[str] = frozenset()

    @property
    def flows(self) -> tuple[FlowKey, ...]:
        """The flows that the worker must serve."""
        return (self.flow,) if self.leaves is None else self.leaves


@dataclass(frozen=True, slots=True)
class Offer:
    """What a worker has and can do, apart from its flows."""

    labels: frozenset[str] = frozenset()
    code: Mapping[FlowKey, str] = field(default_factory=dict)  # the fingerprint of each flow
    ahead: int = 0  # tiny batches that may wait there for each slot
    is_current: bool = False  # it builds compositions, and gives back batches that have not started


@dataclass(slots=True, eq=False, repr=False)
class WorkerLoad:
    """A worker, and what it has to do.

    Invariant: its members are usable just when `has_capacity` is true.
    """

    name: str
    slots: int  # calls that it runs at a time
    flows: Mapping[FlowKey, bool]
    offer: Offer
    code: Mapping[FlowKey, str] = field(init=False)
    least_weight: int = field(init=False)
    used: int = 0  # slots of all leases; more than `slots` if some wait there
    load: int = 0  # the weights of all leases
    extra: int = 0  # slots that waiting tasks have freed, less those that others block
    leases: dict[int, Lease] = field(default_factory=dict)
    alone: set[int] = field(default_factory=set)  # the leases beside which nothing else may run
    # Its place among the workers that can do a job.
    members: dict[FlowWork, PoolMember] = field(default_factory=dict)
    has_ended: bool = False  # a lease, since the scheduler has last looked for slow ones
    draining: bool = False
    reserved: bool = False  # for a task that has to run alone
    backing_off: bool = False  # it has rejected a batch
    busy: bool = False  # its process lives, but does not respond

    def __post_init__(self) -> None:
        self.change(self.slots, self.flows, self.offer)

    def change(self, slots: int, flows: Mapping[FlowKey, bool], offer: Offer) -> None:
        """Have other slots, flows or labels from now on."""
        self.slots = slots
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
        """Return the fingerprints of the flows of a job, or "" if they are unknown."""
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

    def has_capacity(self) -> bool:
        """Return whether another batch may be sent. Short ones weigh less than a slot, so that the
        worker never waits for the next.
        """
        if self.reserved or not self.takes_tasks():
            return False
        return self.running() <= 0 if self.alone else self.load < SLOT * (self.slots + self.extra)

    def takes_tasks(self) -> bool:
        """Return whether it may be sent tasks once it has capacity."""
        return not (self.draining or self.backing_off or self.busy)

    def update(self) -> None:
        """Enable or disable its pool members after its load has changed."""
        if not self.has_capacity():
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
