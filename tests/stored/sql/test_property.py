"""Complete columns and inserted rows match the states at each commit, whatever happens."""

import pytest

from tests.stored.sql import receipts
from tests.stored.sql.deploys import RARE_LOOKS, UNCHANGED_ROWS, check_seed
from tests.support.soak import runs

pytestmark = pytest.mark.slow

CHOICES = [{}, RARE_LOOKS, UNCHANGED_ROWS, {}, {}]


@pytest.mark.parametrize("seed", range(runs(200, quick=3)))
def test_the_columns_equal_the_states(seed):
    check_seed(seed, **CHOICES[seed % len(CHOICES)])


@pytest.mark.parametrize("seed", range(runs(100, quick=2)))
def test_inserted_rows_match_the_states_under_mixed_faults(seed):
    receipts.check_seed(seed)


@pytest.mark.parametrize("seed", range(runs(50, quick=1)))
def test_a_refused_row_fails_no_other_call(seed):
    receipts.check_seed(seed, faults=())
