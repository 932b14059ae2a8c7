"""The catalog on Dask and Ray. `make test-services` runs this file in a process of its own."""

import pytest

from tests.conformance.ways import parameters

pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore"),  # of Dask and Ray
    pytest.mark.full,
]


@pytest.mark.parametrize("way", parameters(on_backends=True))
async def test_each_call_ends_as_on_a_plain_engine(mismatches):
    found = await mismatches()
    assert not found, found
