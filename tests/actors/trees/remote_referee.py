"""Records what happens to a tree that spans nodes, and checks the rules that hold at all times."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from holon_actors import (
    Actor,
    ActorFailed,
    ActorRef,
    ActorSystem,
    DeadLetter,
    NodeUnreachable,
    Request,
    RestartsExhausted,
    message,
)
from tests.actors.trees.remote_plans import RemotePlan
from tests.actors.trees.streams import Stream

GROUP = "members"  # that each instance joins on its host
STREAMS = ["sync stream", "stream", "concurrent stream", "failing stream"]
CANCELLABLE = ["cancellable", "cancellable call"]


@message
class Job:
    number: int
    action: str


def find_job(sent: object) -> Job | None:
    """Return the job that a message is, or that it passes to a `@handler` method."""
    job = sent.job if isinstance(sent, Request) else sent
    return job if isinstance(job, Job) else None


@dataclass(eq=False, repr=False)
class Instance:
    """What is known of one instance. `actor` is the address of its reference."""

    actor: str
    plan: RemotePlan
    node: str
    parent: Instance | None
    built_at: float
    last_hook: str | None = None  # or "crash", or "none" after a failed constructor
    ended_at: float | None = None
    roster: set[str] = field(default_factory=set)  # The members of GROUP that it was told of.

    def __repr__(self) -> str:
        return f"<{self.actor} on {self.node} of {self.built_at:.3f} s>"


@dataclass(eq=False)
class Delivery:
    """A message, and what has become of it."""

    job: Job
    target: ActorRef[Any]
    plan: RemotePlan = field(repr=False)
    verb: str  # "tell", "send" or "ask"
    is_from_host: bool  # it may bypass the mailbox, and vanishes with its node
    has_met_faults: bool
    handlers: list[Instance] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)  # the reasons of dead letters and errors
    watched: ActorRef[Any] | None = None  # by its handler
    was_stashed: bool = False
    is_awaited: bool = False
    has_open_pipe: bool = False
    stream: Stream | None = None  # of an ask that is read as a stream
    has_left: bool = False  # Its caller has given up a stream or a cancellable ask.

    @property
    def may_leave(self) -> bool:
        """True for a stream or a cancellable ask, which a task sends a little later."""
        return self.job.action in (*STREAMS, *CANCELLABLE)

    @property
    def is_broadcast(self) -> bool:
        return self.plan.routing == "broadcast"

    @property
    def is_lost(self) -> bool:
        """A full mailbox has not accepted it, which is no loss."""
        return bool(set(self.losses) - {"mailbox-full"})


class RemoteReferee:
    """Collects violations, as an exception in an actor would only restart it."""

    def __init__(self, root: RemotePlan, hook_s: float) -> None:
        self.plans = {plan.path: plan for plan in root.walk()}
        self.now = asyncio.get_running_loop().time
        self.violations: list[str] = []
        self.instances: list[Instance] = []
        self.deliveries: list[Delivery] = []
        self.handling_order: list[Delivery] = []
        self.failures: list[ActorFailed] = []
        self.false_starts: dict[str, str] = {}  # how the next instance of an actor fails
        self.broken_hosts: set[str] = set()  # No remote child of home can start on these.
        self.has_failed_starts = False
        self.notices: set[tuple[str, str]] = set()  # of `Terminated`: watcher and watched
        self.hook_s = hook_s  # the time of a last hook
        self.round_began = 0  # the number of the round's first message
        self.has_faults = False  # a node may be out of reach, so an old instance may linger

    def require(self, holds: object, violation: str) -> None:
        if not holds:
            self.violations.append(f"at {self.now():.3f} s: {violation}")

    def verdict(self) -> None:
        assert not self.violations, "\n".join(self.violations[:5])

    @property
    def activity(self) -> int:
        return len(self.instances) + len(self.handling_order) + len(self.failures)

    @property
    def exceeds_shutdown_time(self) -> bool:
        """True if a handler of this round hangs, so that a parent may not wait for its children."""
        return any(each.job.action == "hang" for each in self.deliveries[self.round_began :])

    def begin_round(self) -> None:
        self.round_began, self.has_faults = len(self.deliveries), False
        self.false_starts.clear()

    def expect_faults(self) -> None:
        self.has_faults = True
        for delivery in self.deliveries:
            delivery.has_met_faults |= (
                not delivery.handlers or delivery.job.number >= self.round_began
            )

    def observe(self, system: ActorSystem) -> None:
        system.events.subscribe(DeadLetter, self._dead_letter)
        system.events.subscribe(ActorFailed, self._failed)

    # --- instances ---

    def living(self) -> list[Instance]:
        return [each for each in self.instances if each.last_hook is None]

    def is_restarting(self, address: str) -> bool:
        last_hooks = [
            instance.last_hook for instance in self.instances if instance.actor == address
        ]
        return last_hooks[-1:] == ["restarting"]

    def built(self, actor: Actor, plan: RemotePlan) -> Instance:
        address, node = str(actor.ref.address), actor.system.name
        parents = [each for each in self.living() if each.actor == str(actor.parent.address)]
        parents.sort(key=lambda each: each.node == actor.ref.address.system)
        instance = Instance(address, plan, node, parents[-1] if parents else None, self.now())
        if plan.remote is not None:
            is_eligible = plan.allows(node) and node != actor.ref.address.system
            self.require(is_eligible, f"{instance} is on a host that is not eligible")
        if not self.has_faults:
            twins = [each for each in self.living() if each.actor == address]
            self.require(not twins, f"{instance} runs beside {twins}")
            # A child that was moving may start while its parent's `restarting` runs. It is stopped
            # after that hook.
            has_parent = parents or self.is_restarting(str(actor.parent.address))
            has_parent = has_parent or plan.parent.kind in ("root", "pool")
            self.require(has_parent, f"{instance} has the unknown parent {actor.parent}")
        self.instances.append(instance)
        return instance

    def last_hook(self, instance: Instance, name: str) -> None:
        self.require(instance.last_hook is None, f"{instance} runs a second last hook")
        instance.last_hook, instance.ended_at = name, self.now()
        for delivery in self.deliveries:
            is_open = delivery.stream is not None and delivery.stream.is_open
            if is_open and instance in delivery.handlers:
                self.require(False, f"a generator outlasts its instance: {delivery}")
        if name == "stopped" and not self.has_faults and not self.exceeds_shutdown_time:
            left = [each for each in self.living() if each.parent is instance]
            self.require(not left, f"{instance} stops out of order, before its children {left}")

    def crashed(self, node: str) -> None:
        for instance in self.living():
            if instance.node == node:
                instance.last_hook, instance.ended_at = "crash", self.now()

    def _failed(self, event: ActorFailed) -> None:
        self.failures.append(event)
        error = event.error
        is_intended = isinstance(error, NodeUnreachable | RestartsExhausted) or (
            type(error) is ValueError and len(str(error).split()) == 1
        )
        self.require(is_intended, f"internal error in {event.ref.path}: {error!r}")

    # --- messages ---

    def new_delivery(
        self, action: str, target: ActorRef[Any], plan: RemotePlan, verb: str, *, is_from_host: bool
    ) -> Delivery:
        job = Job(len(self.deliveries), action)
        self.deliveries.append(Delivery(job, target, plan, verb, is_from_host, self.has_faults))
        return self.deliveries[-1]

    def handled(self, delivery: Delivery, instance: Instance) -> None:
        earlier = [
            each
            for each in delivery.handlers
            if not delivery.is_broadcast or each.actor == instance.actor
        ]
        self.require(not earlier, f"handled twice: {delivery}")
        self.require(instance.last_hook is None, f"the old instance {instance} handles {delivery}")
        delivery.handlers.append(instance)
        self.handling_order.append(delivery)

    def _dead_letter(self, event: DeadLetter) -> None:
        job = find_job(event.message)
        if job is not None and event.reason != "caller-left":
            self.deliveries[job.number].losses.append(event.reason)

    def missing_outcome(self, delivery: Delivery) -> str | None:
        if delivery.is_awaited:
            return f"no reply to {delivery}"
        is_open = delivery.stream is not None and delivery.stream.is_open
        if is_open and delivery.handlers[0].last_hook != "crash":
            return f"a generator stays open: {delivery}"
        may_vanish = delivery.has_left or (delivery.is_from_host and delivery.has_met_faults)
        if not (delivery.handlers or delivery.losses or may_vanish):
            return f"neither handled nor a dead letter: {delivery}"
        return None

    def misses_notice(self, delivery: Delivery) -> bool:
        """Return whether a message has made its actor watch another in vain."""
        watcher, watched = delivery.target, delivery.watched
        if watched is None or watched.is_alive or delivery.has_met_faults or not delivery.handlers:
            return False
        return watcher.is_alive and (str(watcher.address), str(watched.address)) not in self.notices

    def check_outcomes(self, deliveries: list[Delivery]) -> None:
        """Only a fault leaves open whether a message that was given up is handled too."""
        for delivery in deliveries:
            gap = self.missing_outcome(delivery)
            self.require(gap is None, f"{gap}")
            outcomes = len(delivery.handlers) + len(delivery.losses)
            if not delivery.is_broadcast:
                self.require(len(delivery.losses) < 2, f"given up twice: {delivery}")
                may_be_both = delivery.has_met_faults or delivery.verb == "ask"
                self.require(outcomes < 2 or may_be_both, f"handled and a dead letter: {delivery}")

    def check_order(self) -> None:
        """The messages of the mailbox keep their order, across all instances."""
        newest: Counter[ActorRef[Any]] = Counter()
        for delivery in self.handling_order:
            is_exempt = delivery.was_stashed or delivery.is_from_host or delivery.losses
            is_exempt = is_exempt or delivery.may_leave
            if not is_exempt and delivery.plan.kind != "pool" and delivery.verb != "send":
                is_in_order = delivery.job.number >= newest[delivery.target]
                self.require(is_in_order, f"handled out of order: {delivery}")
                newest[delivery.target] = delivery.job.number
