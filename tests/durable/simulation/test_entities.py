"""The guarantees of entities, for random calls and faults."""

import pytest

from holon_actors.testing import Simulation, explore
from tests.durable.simulation.clock_jumps import entities_across_jumps
from tests.durable.simulation.entities import failover, random_calls, rolling_restart, takeovers
from tests.durable.simulation.entity_hosts import (
    new_message_class,
    poison_asks,
    poison_messages,
    rolling_upgrade,
)
from tests.support.soak import SOAK, runs

OPTIONS = {"shrink_s": 30.0 if SOAK else 0.0, "check_determinism": False}


@pytest.mark.slow
def test_entities_keep_their_guarantees_under_random_faults():
    explore(random_calls, seeds=runs(100, quick=2), **OPTIONS)


@pytest.mark.slow
def test_entities_keep_their_guarantees_while_an_old_owner_goes_on_running():
    explore(takeovers, seeds=runs(40, quick=1), **OPTIONS)


@pytest.mark.slow
def test_the_entities_of_a_dead_host_reply_within_its_lease_and_two_seconds():
    explore(failover, seeds=runs(40, quick=3), **OPTIONS)


@pytest.mark.slow
def test_only_dead_hosts_lose_their_entities_when_the_clock_of_the_store_jumps():
    explore(entities_across_jumps, seeds=runs(60, quick=3), **OPTIONS)


@pytest.mark.slow
def test_no_ask_fails_during_a_rolling_restart():
    explore(rolling_restart, seeds=runs(40, quick=1), **OPTIONS)


@pytest.mark.slow
def test_only_the_stored_message_that_crashes_its_hosts_becomes_a_dead_letter():
    explore(poison_messages, seeds=runs(60, quick=2), **OPTIONS)


@pytest.mark.slow
def test_only_the_ask_that_crashes_its_hosts_fails():
    explore(poison_asks, seeds=runs(60, quick=2), **OPTIONS)


@pytest.mark.slow
def test_new_messages_reach_new_hosts_and_no_turn_runs_twice_in_a_rolling_upgrade():
    explore(rolling_upgrade, seeds=runs(40, quick=1), **OPTIONS)


@pytest.mark.slow
def test_a_message_that_old_hosts_cannot_decode_reaches_a_new_one():
    explore(new_message_class, seeds=runs(40, quick=1), **OPTIONS)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run():
    def fingerprint(seed):
        simulation = Simulation(seed=seed)
        simulation.run(random_calls)
        return simulation.fingerprint()

    for seed in range(runs(10, quick=1)):
        assert fingerprint(seed) == fingerprint(seed)
