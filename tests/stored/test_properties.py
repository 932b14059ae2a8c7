"""The guarantees of stored actors and entities, under seeded changes and faults."""

from functools import partial

import pytest

from holon_actors.testing import explore
from tests.stored import book_hosts
from tests.stored.scenarios import WORKLOADS, promises_hold
from tests.support.soak import runs

pytestmark = pytest.mark.slow

OPTIONS = {"steps_max": 10**7, "shrink_s": 0, "check_determinism": False}


@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_promises_hold_under_mixed_faults(workload):
    explore(partial(promises_hold, workload=workload), seeds=runs(100, quick=2), **OPTIONS)


def test_the_same_seed_gives_the_same_run():
    explore(promises_hold, seeds=runs(20, quick=1), **OPTIONS | {"check_determinism": True})


def test_only_the_stored_message_that_crashes_its_hosts_becomes_a_dead_letter():
    explore(book_hosts.poison_message, seeds=runs(60, quick=1), **OPTIONS)


def test_an_ask_crashes_two_hosts_at_most():
    explore(book_hosts.poison_ask, seeds=runs(60, quick=1), **OPTIONS)


def test_only_dead_hosts_lose_their_keys_when_the_clock_of_the_store_jumps():
    explore(book_hosts.takeover, seeds=runs(60, quick=2), **OPTIONS)


@pytest.mark.parametrize("links", ["bind", "cluster"])
def test_no_call_fails_and_no_handler_runs_twice_in_a_rolling_restart(links):
    explore(partial(book_hosts.rolling_restart, links=links), seeds=runs(40, quick=2), **OPTIONS)


def test_a_message_that_old_hosts_cannot_decode_waits_for_a_new_one():
    explore(book_hosts.callers_deployed_first, seeds=runs(40, quick=1), **OPTIONS)
