"""Endpoints of a service, and the outcomes of calls."""

import enum
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One server of a service.

    `instance` is the stable name that keys are hashed to, so a server that returns at another
    address keeps its keys. A lower `priority` is used first. `weight` is the server's share of the
    calls, relative to the others. An empty `zone` matches every zone.
    """

    instance: str
    address: str
    weight: float = 1.0
    priority: int = 0
    zone: str = ""


class HealthOutcome(enum.Enum):
    """The outcome of a call, as far as it reflects the endpoint's health."""

    SUCCEEDED = "succeeded"
    ERRED = "erred"  # the flow raised an error of its own, perhaps on all endpoints alike
    FAILED = "failed"  # no reply in time, or the link broke after the call was sent
    UNREACHABLE = "unreachable"  # the call never got there
    REFUSED = "refused"  # the server is overloaded, and has not started the call
    REJECTED = "rejected"  # the server does not accept the input, which may be the caller's fault
    CANCELLED = "cancelled"  # the caller gave up, so the call's real latency is longer
    IGNORED = "ignored"  # the call shows nothing, for example because it was not sent
