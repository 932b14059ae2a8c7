"""The points at which a run can have a fault, such as "crash after charge#1"."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Literal, NamedTuple

__all__ = ["FAULTS", "Fault", "Points", "Reached"]

Fault = Literal["crash", "duplicate", "error", "cancel"]
FAULTS: tuple[Fault, ...] = ("crash", "duplicate", "error", "cancel")


class Reached(NamedTuple):
    """A point that a run has passed."""

    point: str
    fault: Fault
    name: str  # of the step, wait, turn or call
    is_cleanup: bool
    follows_fault: bool


class Points:
    """Counts the calls of one run. `planned` has the points of its faults, separated by ", "."""

    def __init__(self, planned: str = "") -> None:
        self.planned = planned  # those that are still to come
        self.reached: list[Reached] = []
        self.injected: list[Fault] = []
        self.may_raise = False  # a fault may have changed the outcome of a job
        self.is_on = True
        self._counts: Counter[tuple[str, str]] = Counter()

    def number(self, kind: str, name: str) -> int:
        """Count a "step", "wait", "turn" or "call" with a name, from 1."""
        self._counts[kind, name] += 1
        return self._counts[kind, name]

    def reach(
        self, faults: Sequence[Fault], where: str, name: str, number: int, *, is_cleanup: bool
    ) -> tuple[Fault, str] | None:
        """Note the points of a place. Returns the fault that is planned there, and its point."""
        for fault in faults if self.is_on else ():
            point = f"{fault} {where} {name}#{number}"
            self.reached.append(Reached(point, fault, name, is_cleanup, bool(self.injected)))
            if self.planned == point or self.planned.startswith(f"{point}, "):
                self.planned = self.planned.removeprefix(point).removeprefix(", ")
                self.injected.append(fault)
                self.may_raise |= fault in ("error", "cancel")
                return fault, point
        return None
