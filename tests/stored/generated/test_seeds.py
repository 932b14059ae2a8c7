"""Generated programs do what the manual says."""

import pytest

from tests.stored.generated import verdicts
from tests.stored.generated.generator import generate
from tests.stored.generated.in_simulation import InSimulation
from tests.stored.generated.in_test_engine import InTestEngine
from tests.support.soak import runs

_SEEDS_OF_A_TEST = 10


def split_seeds(count, first=0):
    """Return ranges of seeds, so that each test is short, and a failure hides few others."""
    starts = range(first, first + count, _SEEDS_OF_A_TEST)
    ranges = [range(start, start + _SEEDS_OF_A_TEST) for start in starts]
    return [pytest.param(seeds, id=f"{seeds.start}:{seeds.stop}") for seeds in ranges]


def check_seeds(seeds, backend):
    for seed in seeds:
        verdict = verdicts.judge(generate(seed), backend)
        assert not verdict.problems, verdicts.explain(verdicts.shrink(verdict))


@pytest.mark.system
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seeds", split_seeds(runs(200, quick=80)))
def test_generated_programs_keep_the_rules_of_the_manual(seeds):
    check_seeds(seeds, InSimulation())


@pytest.mark.services("postgres")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seeds", split_seeds(runs(20, quick=10), first=1_000_000))
def test_generated_programs_keep_the_rules_on_postgresql(seeds, postgres_url):
    check_seeds(seeds, InSimulation(postgres_url))


@pytest.mark.system
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seeds", split_seeds(runs(20, quick=10), first=2_000_000))
def test_generated_programs_keep_the_rules_in_a_test_engine(seeds):
    check_seeds(seeds, InTestEngine())
