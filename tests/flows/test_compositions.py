"""Random compositions lose no item, repeat none, and start nothing after they were stopped."""

import pytest

from tests.flows.compositions import check
from tests.support.soak import runs

PARTS = 4


@pytest.mark.slow
@pytest.mark.parametrize("part", range(PARTS))
def test_a_random_composition_agrees_with_its_model(part):
    for seed in range(part, runs(20_000, quick=600), PARTS):
        check(seed)
