"""The random tests of durable jobs find a `global_rate` that each engine counts for itself."""

import pytest

from holon_actors.durable.claiming.shared_limits import GlobalRate
from tests.durable.simulation.jobs import random_jobs
from tests.planted.kit import assert_found, mutant

scenario = mutant(random_jobs, leaf="rated")


@pytest.mark.full
def test_a_rate_that_engines_do_not_share_is_found(monkeypatch):
    def with_a_bucket_of_its_own(rate, connection, engine, *others):
        create(rate, connection, engine, *others)
        rate._key += engine.encode()

    create = GlobalRate.__init__
    monkeypatch.setattr(GlobalRate, "__init__", with_a_bucket_of_its_own)
    assert_found(scenario, AssertionError, "exceeds its global_rate", check_determinism=False)
