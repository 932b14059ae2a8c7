"""Each complete column equals the states at each commit, whatever is deployed or killed."""

import pytest

from tests.durable.stored.sql.deploys import RARE_LOOKS, UNCHANGED_ROWS, check_seed
from tests.support.soak import runs

pytestmark = pytest.mark.slow

CHOICES = [{}, RARE_LOOKS, UNCHANGED_ROWS, {}, {}]


@pytest.mark.parametrize("seed", range(runs(200, quick=3)))
def test_the_columns_equal_the_states(seed):
    check_seed(seed, **CHOICES[seed % len(CHOICES)])
