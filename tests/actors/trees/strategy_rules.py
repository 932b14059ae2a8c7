"""Checks that every way in which a child ends goes through the strategy of its parent."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

from holon_actors import ActorFailed, ActorRef, ActorTerminated, Directive, RestartsExhausted
from tests.actors.trees.plans import BACKOFF_MIN_S, ROUNDING_S, Failure, Plan, decide

if TYPE_CHECKING:
    from tests.actors.trees.referee import Instance, Referee


class StrategyRules:
    """The part of the referee for the backoff, the restart limit and the restart types."""

    def __init__(self, referee: Referee) -> None:
        self.referee = referee
        self.require = referee.require
        # At least the restarts that the strategy of an instance has counted.
        self.restarts: Counter[Instance | None] = Counter()
        self.given_up: set[tuple[Instance | None, str]] = set()  # a parent, and a child's path

    def parent_of(self, ref: ActorRef[Any]) -> Instance | None:
        path = ref.path.rpartition("/")[0]
        instances = [each for each in self.referee.current.values() if each.ref.path == path]
        return instances[-1] if instances else None

    def built(self, instance: Instance, siblings: list[Instance]) -> None:
        """Each restart is decided after the previous instance was built, and before the next."""
        parent = instance.plan.parent
        if parent.kind == "pool":  # its workers share a plan, and may exceed their limit
            return
        strategy = parent.strategy
        times = [each.built_at for each in siblings if each.plan is instance.plan]
        if strategy.backoff is not None and len(times) > 1:
            has_waited = times[-1] - times[-2] >= BACKOFF_MIN_S - ROUNDING_S
            self.require(has_waited, f"{instance} restarts without its backoff")
        if len(times) > strategy.max_restarts + 1:
            span_s = times[-1] - times[-strategy.max_restarts - 2]
            is_allowed = span_s >= strategy.window - ROUNDING_S
            self.require(is_allowed, f"{instance} restarts beyond the limit")

    def failed(self, event: ActorFailed) -> None:
        error, parent = event.error, self.parent_of(event.ref)
        if isinstance(error, Failure) and error.raised_by is not None:
            raised_by, error.raised_by = error.raised_by, None
            violation = f"{event.ref.path} fails for the constructor of {raised_by.path}"
            self.require(event.ref is raised_by, violation)
        if isinstance(error, RestartsExhausted):
            self.given_up.add((self.referee.current.get(event.ref), error.path))
        if event.directive is Directive.RESTART:
            self.restarts[parent] += 1
        elif event.directive is Directive.ESCALATE and parent is not None:
            is_over_limit = self.restarts[parent] >= parent.plan.strategy.max_restarts
            is_right = is_over_limit or _is_meant_to_escalate(parent.plan, error)
            self.require(is_right, f"{event.ref.path} escalates below the limit")

    def terminated(self, event: ActorTerminated) -> None:
        parent = self.parent_of(event.ref)
        self.restarts[parent] += 1
        if event.reason == "failed":
            self.given_up.add((parent, event.ref.path))

    def check_permanent_children_run(self) -> None:
        for ref, instance in self.referee.current.items():
            if instance.plan.kind != "supervisor" or not ref.is_alive:
                continue
            for child in instance.plan.children:
                if child.restart == "permanent" and (instance, child.path) not in self.given_up:
                    is_running = self.referee.system.lookup(child.path) is not None
                    self.require(is_running, f"the permanent child {child.path} is missing")


def _is_meant_to_escalate(parent: Plan, error: BaseException) -> bool:
    has_directive = parent.strategy.decide is decide and isinstance(error, Failure)
    return has_directive and error.directive is Directive.ESCALATE
