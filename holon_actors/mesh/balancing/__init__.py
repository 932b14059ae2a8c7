"""Load balancing: pure code that takes the clock and the randomness as arguments.

An *endpoint* is one server of a service. `Balancer` picks an endpoint for each call, and is told
how the call ended. It keeps each endpoint as a *member* (`member.py`) of a *pool* (`pool.py`), and
maps keys to members with a hash ring (`hash_ring.py`).

Where to make a change:

- Which node gets a call, and when a node is ejected: `balancer.py` and `breaker.py`.
"""

from holon_actors.mesh.balancing.balancer import Balancer, Pick
from holon_actors.mesh.balancing.endpoint import Endpoint, HealthOutcome
from holon_actors.mesh.balancing.pool import StrategyName
from holon_actors.mesh.balancing.settings import BalancerSettings

__all__ = ["Balancer", "BalancerSettings", "Endpoint", "HealthOutcome", "Pick", "StrategyName"]
