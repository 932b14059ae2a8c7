"""The keyword arguments of a router and its calls, as types for editors and type checkers.

Each method that uses them also has an overload for any other arguments, such as `**options` from a
plain dict.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Required, TypedDict

if TYPE_CHECKING:
    from holon_transports.security import Curve

    from holon_actors.flows.durations import Duration
    from holon_actors.mesh.balancing import BalancerSettings, StrategyName
    from holon_actors.mesh.discovery.base import Discovery
    from holon_actors.runtime import RetryBudget


class RoutingOptions(TypedDict, total=False):
    """The options of `hedge` and `stream`."""

    timeout: Duration | None
    version: str | None
    hash_key: str | None


class CallOptions(RoutingOptions, total=False):
    """The options of `call`."""

    idempotency_key: str | None


class RouterOptions(TypedDict, total=False):
    """The options of a blocking `Router`."""

    discovery: Required[Discovery]
    strategy: StrategyName
    settings: BalancerSettings | None
    retry_budget: RetryBudget | None
    timeout: Duration
    security: Curve | None
    insecure: bool
    heartbeat: float
    name: str
