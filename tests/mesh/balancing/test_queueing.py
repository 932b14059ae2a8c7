"""What strategies make of a slow server, and of one that refuses."""

from __future__ import annotations

import pytest

from tests.mesh.balancing.queueing import simulate
from tests.support.soak import runs

CALLS = runs(200_000, quick=10_000)
LOAD = 0.6
SLOW = {"server-3": 4.0}
# With one of ten servers four times as slow, that much of the remaining capacity is asked for.
SAME_LOAD = LOAD * 10 / 9.25


@pytest.mark.slow
def test_one_slow_server_of_ten_is_hardly_noticed() -> None:
    healthy_s = simulate("peak-ewma", calls=CALLS, load=SAME_LOAD).percentile_s(99)
    assert simulate("peak-ewma", calls=CALLS, load=LOAD, slow=SLOW).percentile_s(99) < (
        1.2 * healthy_s
    )
    assert simulate("least-loaded", calls=CALLS, load=LOAD, slow=SLOW).percentile_s(99) < (
        10 * healthy_s
    )


def test_round_robin_lets_a_slow_server_drown() -> None:
    assert simulate("round-robin", calls=CALLS, load=LOAD, slow=SLOW).percentile_s(99) > 10


def test_a_server_that_refuses_at_once_attracts_nothing() -> None:
    run = simulate("peak-ewma", calls=CALLS, load=LOAD, clients=20, refusing="server-3")
    assert run.share("server-3") < 0.02
