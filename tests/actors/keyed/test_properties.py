"""The guarantees of keyed actors, under seeded changes and faults."""

import pytest

from holon_actors.actors.keyed.core import ownership
from holon_actors.testing import explore
from tests.actors.keyed import scenarios
from tests.actors.keyed.core_simulator import run_with_late_views
from tests.support.soak import runs

pytestmark = pytest.mark.slow

BROAD = (
    scenarios.planned_changes_lose_nothing,
    scenarios.any_faults_run_no_key_twice,
    scenarios.an_absent_host_brings_no_old_state_back,
    scenarios.an_absent_voter_brings_no_old_state_back,
)


@pytest.mark.parametrize("scenario", scenarios.PROPERTIES, ids=lambda scenario: scenario.__name__)
def test_the_property_holds(scenario):
    seeds = runs(60, quick=2) if scenario in BROAD else runs(12, quick=1)
    explore(scenario, seeds=seeds, steps_max=10**7, check_determinism=False, shrink_s=0)


def test_a_run_with_faults_repeats_exactly():
    explore(scenarios.a_frozen_host_wakes_up_harmlessly, seeds=1, steps_max=10**7)


@pytest.mark.parametrize("seed", range(runs(100, quick=4)))
def test_no_key_runs_twice_however_late_the_news_of_members_is(seed, monkeypatch):
    monkeypatch.setattr(ownership, "_WITHDRAWN_MAX", 1024)  # A round trip takes long here.
    run_with_late_views(seed)
