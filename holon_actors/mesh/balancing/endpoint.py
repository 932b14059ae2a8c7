"""Endpoints of a service, and the outcomes of calls."""

from __future__ import annotations

import enum
from dataclasses import dataclass

__all__ = ["Endpoint", "Outcome"]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One server of a service.

    `instance` is its stable name, which keys are hashed to: a server that comes back under another
    address keeps its keys. A lower `priority` is used first. `weight` is its share of the calls, as
    compared with the others. An empty `zone` is everywhere.
    """

    instance: str
    address: str
    weight: float = 1.0
    priority: int = 0
    zone: str = ""


class Outcome(enum.Enum):
    """The end of a call, as far as the endpoint is to blame or to praise."""

    SUCCEEDED = "succeeded"
    ERRED = "erred"  # the flow raised an error of its own, perhaps on all endpoints alike
    FAILED = "failed"  # no answer in time, or the link broke after the call was sent
    UNREACHABLE = "unreachable"  # the call never got there
    REFUSED = "refused"  # the server is overloaded, and has not begun the call
    IGNORED = "ignored"  # it says nothing: the caller gave up, or the input was wrong
