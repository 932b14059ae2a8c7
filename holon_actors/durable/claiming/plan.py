"""Decides how many jobs an engine claims from each queue. No I/O, and no clock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping
from itertools import groupby
from typing import NamedTuple

__all__ = ["Load", "Plan", "Source", "plan_claims", "slots_due"]

# The slots that the jobs of an engine use or wait for, by their priority and their queue.
Load = Mapping[tuple[int, Hashable], int]

_RESERVATIONS_MAX = 64  # in one plan


class Source(NamedTuple):
    """The next jobs of one queue that have one priority."""

    priority: int
    turn_at: float  # when the queue was last served, or else when its first job was due
    queue: Hashable  # None for the jobs without a key
    jobs: int  # there may be fewer


class Plan(NamedTuple):
    """What to do with the jobs of each source."""

    claims: Counter[Source]  # for free slots
    reservations: Counter[Source]  # they wait in line for a slot, and are claimed when it is free


def plan_claims(sources: Iterable[Source], load: Load, *, free: int, slots: int) -> Plan:
    """Share the `free` ones of an engine's `slots` among sources: by priority, and then in turns.
    Jobs that are left over get reservations if they outrank steps that the engine has.
    """
    plan = Plan(Counter(), Counter())
    ranked = sorted(sources, key=lambda source: (-source.priority, source.turn_at))
    for _, equals in groupby(ranked, key=lambda source: source.priority):
        waiting = list(equals)
        while waiting and free > 0:
            share = max(free // len(waiting), 1)
            for source in waiting:
                taken = min(share, free, source.jobs - plan.claims[source])
                plan.claims[source] += taken
                free -= taken
            waiting = [source for source in waiting if plan.claims[source] < source.jobs]
    planned = Counter(load)
    planned.update({(each.priority, each.queue): jobs for each, jobs in plan.claims.items()})
    unreserved = _RESERVATIONS_MAX
    for source in ranked[:_RESERVATIONS_MAX]:
        if (left := min(source.jobs - plan.claims[source], unreserved)) > 0:
            reserved = min(left, slots_due(planned, source.priority, source.queue, slots))
            plan.reservations[source] = reserved
            planned[source.priority, source.queue] += reserved
            unreserved -= reserved
    return Plan(+plan.claims, +plan.reservations)


def slots_due(load: Load, priority: int, queue: Hashable, slots: int) -> int:
    """Return how many more slots a queue should have than it uses, if steps were served by
    priority, and queues in turns.
    """
    ahead = sum(used for (each, _), used in load.items() if each >= priority)
    if ahead < slots:
        return slots - ahead
    largest = max((used for (each, _), used in load.items() if each == priority), default=0)
    is_behind = largest > load.get((priority, queue), 0) + 1
    return int(is_behind and ahead - largest < slots)
