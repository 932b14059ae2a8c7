"""Who gets the calls of a service, in simulations. Nothing is timed, so each value is the same on
every machine.

mesh-slow-server: the slowest of 100 calls to ten servers, of which one takes four times as long.
With the option `healthy`, none does.
mesh-full-server: the share of the calls that one of ten servers gets that refuses them at once.
mesh-failing-service: how many calls a service sees that loses them all, for each call of a flow
that calls it from another node.

The first option of the first two is the strategy. See `tests/mesh/balancing/queueing.py` and
`tests/mesh/two_hops.py`.
"""

from typing import cast

from benchmarks.workers._serve import options, serve
from holon_actors.mesh.balancing import StrategyName
from tests.mesh.balancing.queueing import simulate
from tests.mesh.scripted import lose
from tests.mesh.two_hops import calls_seen

# Less would show how callers begin, also in a quick run: each has to meet the bad server first, and
# has a few retries that do not depend on its calls.
CALLS_MIN = 30_000
CALLS_MIN_FAILING = 2_400
LOAD = 0.6
SLOW = {"server-3": 4.0}


def _strategy() -> StrategyName:
    return cast("StrategyName", options()[0])


def slow_server(calls: int) -> float:
    """Seconds within which 99 of 100 calls end."""
    calls = max(calls, CALLS_MIN)
    if "healthy" in options():
        # As much of what the servers can do as is asked for with the slow one among them.
        return simulate(_strategy(), calls=calls, load=LOAD * 10 / 9.25).percentile_s(99)
    return simulate(_strategy(), calls=calls, load=LOAD, slow=SLOW).percentile_s(99)


def full_server(calls: int) -> float:
    """The share of the server that refuses."""
    calls = max(calls, CALLS_MIN)
    return simulate(_strategy(), calls=calls, load=LOAD, refusing="server-3").share("server-3")


def failing_service(calls: int) -> float:
    """Calls that arrive, for each that was asked for."""
    calls = max(calls, CALLS_MIN_FAILING)
    return calls_seen(lose, calls) / calls


if __name__ == "__main__":
    serve(
        {
            "mesh-slow-server": slow_server,
            "mesh-full-server": full_server,
            "mesh-failing-service": failing_service,
        }
    )
