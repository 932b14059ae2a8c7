"""Checks the rules of supervision, from what actors and subscribers of events can see."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from holon_actors import (
    ActorFailed,
    ActorRef,
    ActorStopped,
    ActorSystem,
    ActorTerminated,
    DeadLetter,
    Directive,
    MailboxFull,
)
from holon_actors.util.user_errors import safe_repr
from tests.actors.trees.plans import (
    BACKOFF_MAX_S,
    GRACE_S,
    ROUNDING_S,
    BrokenUserCode,
    Failure,
    Plan,
    find_pool_path,
    raise_always,
)
from tests.actors.trees.strategy_rules import StrategyRules
from tests.actors.trees.streams import Stream


@dataclass(eq=False)
class Job:
    """A message, and what has become of it."""

    number: int
    action: str
    target: ActorRef[Any] = field(repr=False)
    verb: str  # "tell", "send" or "ask"
    outcomes: list[str] = field(default_factory=list, repr=False)
    is_awaited: bool = field(default=False, repr=False)
    is_given_up: bool = field(default=False, repr=False)  # its caller no longer waits
    was_stashed: bool = field(default=False, repr=False)
    is_concurrent: bool = False  # A concurrent method handles it.
    is_passed_on: bool = False  # An owner of a pool sends that pool a further job.
    stream: Stream | None = field(default=None, repr=False)  # of an ask that is read as a stream
    caller: asyncio.Task[Any] | None = field(default=None, repr=False)
    leaves_at: float | None = None  # when the caller of a cancellable method gives up


class BrokenJob(Job):
    """A message that has no key, and that only the referee can print."""

    is_broken = True
    __str__ = __repr__ = __eq__ = __bool__ = __hash__ = raise_always

    def __format__(self, spec: str) -> str:
        return Job.__repr__(self)


@dataclass(eq=False)
class Code:
    """A call of a handler or hook that has not returned."""

    instance: Instance
    name: str
    began_at: float
    job: Job | None
    cancelled_at: float = math.inf


@dataclass(eq=False, repr=False)
class Instance:
    """What is known of one instance of an actor."""

    ref: ActorRef[Any]
    plan: Plan
    parent: Instance | None
    built_at: float
    is_restart: bool  # its reference has had another instance
    is_first: bool  # the first of its plan below this instance of the parent
    children: list[Instance] = field(default_factory=list)
    pool: ActorRef[Any] | None = None  # a child that has no instance of its own
    workers: list[Instance] = field(default_factory=list)  # of that pool
    owner: Instance | None = None  # of the pool of a worker
    is_starting: bool = True
    has_asked_while_starting: bool = False
    is_interrupted: bool = False  # its code was cancelled, although no caller of that has left
    is_ending: bool = False  # its last hook was called
    is_finished: bool = False  # its last hook has returned, or was cancelled
    has_ended: bool = False  # its constructor has failed, it was replaced, or its actor has stopped
    stopped_before: Instance | None = None  # a later sibling that was still running

    @property
    def child_refs(self) -> list[ActorRef[Any]]:
        refs = [child.ref for child in self.children]
        return refs if self.pool is None else [*refs, self.pool]

    @property
    def is_below_a_start(self) -> bool:
        """True if this instance or an ancestor is starting."""
        above = self.parent or self.owner
        return self.is_starting or (above is not None and above.is_below_a_start)

    @property
    def is_gone(self) -> bool:
        is_over = self.has_ended or self.is_finished
        return is_over and all(child.is_gone for child in self.children)

    def __repr__(self) -> str:
        return f"<{self.ref.path} of {self.built_at:g} s>"


class Referee:
    """Collects violations, as an exception in an actor would only restart it."""

    def __init__(self, system: ActorSystem) -> None:
        self.system = system
        self.now = asyncio.get_running_loop().time
        self.violations: list[str] = []
        self.jobs: list[Job] = []
        self.current: dict[ActorRef[Any], Instance] = {}
        self.top_level: list[Instance] = []
        self.running: dict[ActorRef[Any], list[Code]] = {}
        self.stop_requested: set[ActorRef[Any]] = set()
        self.may_stop_slowly: set[ActorRef[Any]] = set()  # as they have no `shutdown`
        self.stop_deadlines: dict[ActorRef[Any], float] = {}
        self.failed_at: dict[ActorRef[Any], float] = {}
        self.safe_pool: ActorRef[Any] | None = None  # a pool that has no reason to lose a message
        self.is_shutting_down = False
        self.order_ends_at = math.inf  # when a drain has no time left, and stops all at once
        self.lost_in_shutdown = 0  # jobs from others that have found their actor stopped
        self.strategy_rules = StrategyRules(self)
        system.events.subscribe(DeadLetter, self._dead_letter)
        system.events.subscribe(ActorFailed, self._failed)
        system.events.subscribe(ActorTerminated, self._terminated)

    def require(self, holds: object, violation: str) -> None:
        if not holds:
            self.violations.append(f"at {self.now():g} s: {violation}")

    def verdict(self) -> None:
        assert not self.violations, "\n".join(self.violations[:5])

    # --- instances ---

    def built(self, ref: ActorRef[Any], parent_ref: ActorRef[Any], plan: Plan) -> Instance:
        parent = self.current.get(parent_ref)
        siblings = self.top_level if parent is None else parent.children
        previous = self.current.get(ref)
        is_first = all(sibling.plan is not plan for sibling in siblings)
        instance = Instance(ref, plan, parent, self.now(), previous is not None, is_first)
        if previous is not None:
            previous.has_ended = True
            self._check_restart(previous)
        if parent is not None:
            self._check_start_order(instance, parent)
        elif (owner := self.current.get(parent_ref.parent_cell)) is not None:
            owner.workers.append(instance)
            instance.owner = owner
        siblings.append(instance)
        self.strategy_rules.built(instance, siblings)
        self.current[ref] = instance
        return instance

    def is_current(self, instance: Instance) -> bool:
        return self.current[instance.ref] is instance

    def _check_restart(self, previous: Instance) -> None:
        left = [child for child in previous.child_refs if child.is_alive]
        self.require(not left, f"{left} outlive their parent {previous}")
        failed_at = self.failed_at.pop(previous.ref, None)
        parent = previous.plan.parent
        if failed_at is not None and not parent.restarts_groups and parent.kind != "pool":
            deadline = failed_at + previous.plan.stop_bound_s + BACKOFF_MAX_S
            self.require(self.now() <= deadline + ROUNDING_S, f"{previous} restarts too late")

    def _check_start_order(self, instance: Instance, parent: Instance) -> None:
        is_supervised = parent.plan.kind == "supervisor"
        in_group = parent.plan.restarts_groups and (is_supervised or instance.is_restart)
        if not in_group and not (is_supervised and instance.is_first):
            return
        earlier, later = _siblings(instance)
        if in_group:
            self.require(not later, f"{instance} starts out of order, after {later}")
        if not is_supervised:  # the children of `self.spawn` start at once
            earlier = [sibling for sibling in earlier if sibling.is_restart]
        for sibling in earlier:
            for each in self._starting(sibling, parent, only_first=not in_group):
                self.require(False, f"{instance} starts out of order, before {each} is ready")

    def _starting(self, instance: Instance, parent: Instance, *, only_first: bool):
        """Yield the instances that later siblings have to wait for: this one, or its children."""
        if instance.is_ending or instance.has_ended or (only_first and not instance.is_first):
            return
        is_overdue = self.now() - instance.built_at >= parent.plan.start_timeout_s - ROUNDING_S
        if is_overdue or instance.ref in self.stop_requested or _has_asked(instance):
            return
        if instance.is_starting:
            yield instance
        elif instance.plan.kind == "supervisor":
            # The time of a child may have run out while it waited for its siblings.
            if self.now() - instance.built_at >= instance.plan.start_timeout_s - ROUNDING_S:
                return
            for child in instance.children:
                yield from self._starting(child, instance, only_first=True)

    def last_hook(self, instance: Instance, name: str) -> None:
        """Note that `restarting` or `stopped` is called."""
        instance.is_ending = True
        instance.is_finished = instance.plan.kind == "supervisor"  # its hooks never wait
        parent = instance.parent
        if name == "stopped":
            left = [child for child in instance.child_refs if child.is_alive]
            self.require(not left, f"{instance} stops out of order, before its children {left}")
        if parent is None or not (later := _siblings(instance)[1]):
            return
        if name == "restarting" and parent.plan.restarts_groups:
            self.require(False, f"{instance} stops out of order, before {later}")
        elif name == "stopped" and (parent.plan.restarts_groups or parent.plan.kind != "plain"):
            instance.stopped_before = later[0]  # right if it has failed or is killed

    # --- handlers and hooks ---

    @contextmanager
    def runs(self, instance: Instance, name: str, job: Job | None = None) -> Iterator[Code]:
        code = Code(instance, name, self.now(), job)
        running = self.running.setdefault(instance.ref, [])
        for other in running:
            is_replaced = other.instance is not instance or name in ("restarting", "stopped")
            is_allowed = is_replaced and self.is_abandoned(other)
            is_allowed |= not is_replaced and "a call" in (other.name, name)
            self.require(is_allowed, f"{instance} runs two at once: {other.name} and {name}")
        self.require(self.is_current(instance), f"the old instance {instance} runs {name}")
        running.append(code)
        try:
            yield code
        finally:
            running.remove(code)
            instance.is_finished |= name in ("restarting", "stopped")
            self._check_hook_time(code)

    def cancelled(self, code: Code) -> None:
        code.cancelled_at = self.now()
        code.instance.is_interrupted |= not self._has_caller_left(code.job)
        code.instance.is_starting = False
        code.instance.is_finished |= code.name in ("restarting", "stopped")

    def _has_caller_left(self, job: Job | None) -> bool:
        """A shutdown ends the readers of streams before their callers notice it."""
        if job is not None and job.stream is not None:
            return not job.is_awaited or self.is_shutting_down
        if job is None or job.leaves_at is None:
            return False
        return not job.is_awaited or job.caller.cancelling() > 0

    def is_abandoned(self, code: Code) -> bool:
        return self.now() - code.cancelled_at >= GRACE_S - ROUNDING_S

    def _check_hook_time(self, code: Code) -> None:
        if code.name == "stopped" and self._may_stop_slowly(code.instance.ref):
            return
        if code.name in ("restarting", "stopped") and not self.is_shutting_down:
            seconds = min(self.now(), code.cancelled_at) - code.began_at
            limit_s = max(code.instance.plan.shutdown_s, GRACE_S) + ROUNDING_S
            self.require(
                seconds <= limit_s, f"{code.name} of {code.instance} is cancelled too late"
            )

    # --- stops and failures ---

    def stops(self, ref: ActorRef[Any], how: str) -> None:
        """Note that an actor is about to get a "stop", "drain" or "kill"."""
        self.stop_requested.add(ref)
        if ref.path.startswith("/user/pool"):
            self.safe_pool = None
        plan = self.current[ref].plan if ref in self.current else None
        if how != "kill" and (plan is None or (plan.kind == "plain" and not plan.has_own_shutdown)):
            self.may_stop_slowly.add(ref)
        elif how != "drain" and ref.is_alive and plan is not None:
            self.stop_deadlines.setdefault(ref, self.now() + plan.stop_bound_s)

    def _may_stop_slowly(self, ref: ActorRef[Any]) -> bool:
        """The stop of a pool stands for the stops of its workers."""
        pool_path = find_pool_path(ref.path)
        return any(each is ref or each.path == pool_path for each in self.may_stop_slowly)

    def _failed(self, event: ActorFailed) -> None:
        if isinstance(event.error, BrokenUserCode) and isinstance(event.message, BrokenJob):
            return  # of a key, which is only reported
        self.strategy_rules.failed(event)
        is_cancellation = type(event.error).__name__ == "HandlerCancelled"
        self.require(not is_cancellation, f"a cancellation fails {event.ref.path}")
        is_intended = isinstance(event.error, Failure) or (
            type(event.error).__name__ in ("RestartsExhausted", "HandlerCancelled")
        )
        self.require(is_intended, f"internal error in {event.ref.path}: {safe_repr(event.error)}")
        if event.directive is Directive.RESTART:
            self.failed_at[event.ref] = self.now()
        elif event.directive is Directive.STOP:
            self.stop_requested.add(event.ref)
        elif event.directive is Directive.RESUME and event.ref is self.safe_pool:
            self.safe_pool = None  # a worker whose constructor has failed cannot resume, and stops

    def _terminated(self, event: ActorTerminated) -> None:
        self.strategy_rules.terminated(event)
        deadline = self.stop_deadlines.pop(event.ref, math.inf) + ROUNDING_S
        is_in_time = self.now() <= deadline or self.is_shutting_down
        self.require(is_in_time, f"{event.ref.path} stops too late")
        instance = self.current.get(event.ref)
        if instance is None:
            return
        instance.has_ended = True
        is_ordered = self.now() < self.order_ends_at - ROUNDING_S
        if event.reason == "stopped" and event.ref not in self.stop_requested and is_ordered:
            later = instance.stopped_before
            self.require(later is None, f"{instance} stops out of order, before {later}")

    # --- messages ---

    def job(self, action: str, target: ActorRef[Any], verb: str, *, is_broken: bool) -> Job:
        cls = BrokenJob if is_broken else Job
        self.jobs.append(cls(len(self.jobs), action, target, verb))
        return self.jobs[-1]

    def _dead_letter(self, event: DeadLetter) -> None:
        job = find_job(event.message)
        if job is not None and event.reason == "caller-left":
            self.require(self._has_caller_left(job), f"{job} is skipped, but its caller waits")
            job.outcomes.append(event.reason)
        elif job is not None:
            self._undelivered(job, event.reason)
            is_lost = event.reason != "mailbox-full" and event.sender != event.recipient
            self.lost_in_shutdown += is_lost and self.is_shutting_down

    def call_failed(self, job: Job, error: BaseException) -> None:
        """Note the exception of an `ask` or a `send`."""
        if not isinstance(error, ActorStopped | MailboxFull):
            job.is_given_up = True
        elif not job.outcomes:
            self._undelivered(job, getattr(error, "reason", "mailbox-full"))

    def _undelivered(self, job: Job, reason: str) -> None:
        job.outcomes.append(reason)
        if job.target is self.safe_pool and job.target.is_alive and not self.is_shutting_down:
            self.require(reason in ("mailbox-full", "restarted"), f"the pool has lost {job}")

    # --- at the end ---

    def check_nothing_is_overdue(self) -> None:
        """Long after the last failure, only a start hook of its own may hold up an actor."""
        for ref, deadline in self.stop_deadlines.items():
            self.require(self.now() <= deadline, f"{ref.path} stops too late")
        for actor in self.system.snapshot():
            ref = self.system.lookup(actor.path)
            if self._may_stop_slowly(ref):
                continue
            instance = self.current.get(ref)
            is_starting = instance is not None and instance.is_starting and not instance.has_ended
            is_allowed = actor.state in ("starting", "restarting") and is_starting
            self.require(actor.state == "running" or is_allowed, f"stuck: {actor}")

    def check_all_are_idle(self) -> None:
        for actor in self.system.snapshot():
            is_idle = not actor.mailbox_depth and actor.current_message is None
            self.require(actor.state == "running" and is_idle, f"stuck: {actor}")

    def check_calls_have_returned(self) -> None:
        for job in self.jobs:
            self.require(not job.is_awaited, f"no reply to {job} from {job.target.path}")

    def check_generators_are_closed(self) -> None:
        for job in self.jobs:
            self.require(not (job.stream and job.stream.is_open), f"{job} leaves a generator open")

    def check_outcomes(self) -> None:
        for job in self.jobs:
            is_right = len(job.outcomes) == 1 or (job.is_given_up and not job.outcomes)
            self.require(is_right, f"not exactly once: {job} to {job.target.path}: {job.outcomes}")


def find_job(message: object) -> Job | None:
    """Return the job that a message is, or that it passes to a `@handler` method."""
    job = getattr(message, "job", message)
    return job if isinstance(job, Job) else None


def _siblings(instance: Instance) -> tuple[list[Instance], list[Instance]]:
    """Return the earlier and the later siblings that have not ended."""
    position = instance.parent.plan.children.index
    living = [each for each in instance.parent.children if not each.is_gone]
    return (
        [each for each in living if position(each.plan) < position(instance.plan)],
        [each for each in living if position(each.plan) > position(instance.plan)],
    )


def _has_asked(instance: Instance) -> bool:
    """A start that waits for a later sibling lets that one start first."""
    below = (*instance.children, *instance.workers)
    return instance.has_asked_while_starting or any(map(_has_asked, below))
