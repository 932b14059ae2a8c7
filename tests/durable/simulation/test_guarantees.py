"""The guarantees of durable jobs, for random flows, faults and changes of code."""

import pytest

from holon_actors.durable.claiming.plan import ClaimRate
from holon_actors.testing import Simulation, explore
from tests.durable.simulation.changes import random_change
from tests.durable.simulation.clock_jumps import jobs_across_jumps
from tests.durable.simulation.jobs import random_jobs, takeover
from tests.durable.simulation.queues import random_queues, turns_of_queues
from tests.durable.simulation.stopping import random_stops
from tests.support.soak import SOAK, runs

OPTIONS = {"shrink_s": 30.0 if SOAK else 0.0, "check_determinism": False}


@pytest.mark.slow
def test_random_jobs_keep_their_guarantees_under_random_faults():
    explore(random_jobs, seeds=runs(200, quick=10), **OPTIONS)


@pytest.mark.slow
def test_random_compensations_keep_their_guarantees_when_jobs_are_stopped_and_resumed():
    explore(random_stops, seeds=runs(200, quick=20), **OPTIONS)


@pytest.mark.slow
def test_jobs_with_keys_keep_their_limits_and_their_order_under_random_faults():
    explore(random_queues, seeds=runs(200, quick=6), **OPTIONS)


@pytest.mark.full
@pytest.mark.slow
def test_limits_and_order_also_hold_while_quick_jobs_are_claimed_in_batches(monkeypatch):
    monkeypatch.setattr(ClaimRate, "are_quick", lambda self, now, *, free, slots: free > 0)
    explore(random_queues, seeds=runs(100, quick=3), **OPTIONS)


@pytest.mark.slow
def test_no_job_waits_long_behind_the_backlog_of_another_queue():
    explore(turns_of_queues, seeds=runs(100, quick=8), **OPTIONS)


@pytest.mark.slow
def test_a_changed_flow_continues_or_pauses_as_the_check_predicts():
    explore(random_change, seeds=runs(200, quick=10), **OPTIONS)


@pytest.mark.slow
def test_the_jobs_of_a_dead_engine_are_taken_over_within_its_lease_and_two_seconds():
    explore(takeover, seeds=runs(40, quick=4), **OPTIONS)


@pytest.mark.slow
def test_only_dead_engines_lose_their_jobs_when_the_clock_of_the_store_jumps():
    explore(jobs_across_jumps, seeds=runs(60, quick=3), **OPTIONS)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("scenario", [random_jobs, random_stops, random_change])
def test_the_same_seed_gives_the_same_run(scenario):
    def fingerprint(seed):
        simulation = Simulation(seed=seed)
        simulation.run(scenario)
        return simulation.fingerprint()

    for seed in range(runs(10, quick=1)):
        assert fingerprint(seed) == fingerprint(seed)
