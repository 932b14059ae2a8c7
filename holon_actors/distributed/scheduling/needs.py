"""What a job needs of a worker, and what a worker offers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

__all__ = ["ANY_FLOW", "ANY_LABEL", "FlowKey", "Needs", "Offer"]

FlowKey = tuple[str, str | None]  # name and version

ANY_FLOW: FlowKey = ("*", None)  # of workers that are sent the code of flows
ANY_LABEL = "*"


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
    is_current: bool = False  # it builds compositions, and gives back batches that have not begun
