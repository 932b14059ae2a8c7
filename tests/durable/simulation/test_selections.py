"""Operations on many jobs, under random faults."""

import pytest

from holon_actors.testing import explore
from tests.durable.simulation.selections import random_selections
from tests.support.soak import SOAK, runs


@pytest.mark.full
@pytest.mark.slow
def test_operations_on_many_jobs_lose_nothing_and_deleted_jobs_leave_no_row():
    shrink_s = 30.0 if SOAK else 0.0
    explore(random_selections, seeds=runs(100, quick=6), shrink_s=shrink_s, check_determinism=False)
