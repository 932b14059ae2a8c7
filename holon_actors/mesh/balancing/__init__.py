"""Load balancing: pure code that takes the clock and the randomness as arguments."""

from holon_actors.mesh.balancing.balancer import Balancer, Pick
from holon_actors.mesh.balancing.endpoint import Endpoint, HealthOutcome
from holon_actors.mesh.balancing.pool import StrategyName
from holon_actors.mesh.balancing.settings import BalancerSettings

__all__ = ["Balancer", "BalancerSettings", "Endpoint", "HealthOutcome", "Pick", "StrategyName"]
