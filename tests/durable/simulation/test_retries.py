"""The guarantees of retries and of `flows.submit`, under random faults."""

import pytest

from holon_actors.testing import explore
from tests.durable.simulation.retries import random_retries
from tests.durable.simulation.test_guarantees import OPTIONS
from tests.support.soak import runs


@pytest.mark.slow
def test_attempts_are_counted_and_jobs_are_submitted_once_under_random_faults():
    explore(random_retries, seeds=runs(60, quick=6), **OPTIONS)
