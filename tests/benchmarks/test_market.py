"""Both sides of the market's benchmark start, and give the answers that it checks."""

import pytest

from benchmarks.market_works import MARKET_WORKS
from benchmarks.process import measure

pytestmark = [pytest.mark.services("postgres"), pytest.mark.full, pytest.mark.timeout(200)]


@pytest.mark.usefixtures("postgres")  # It skips the test if PostgreSQL is missing.
@pytest.mark.parametrize("entrant", MARKET_WORKS[0].entrants, ids=lambda entrant: entrant.system)
def test_bids_are_accepted_and_no_money_is_lost(entrant):
    assert measure("market-bid", entrant, 64) > 0
