"""Stores, digests and links have the bytes of 0.4.0, and the same values come back from them.

The additions for changed classes are left out. The tests beside the last release cover those.
"""

import pytest

from tests.support.last_release import THIS_VERSION, WITH_ARGS, unpack_release
from tests.support.soak import runs


@pytest.mark.full
@pytest.mark.system
def test_generated_values_have_the_bytes_and_digests_of_0_4_0(tmp_path):
    release = unpack_release(tmp_path, WITH_ARGS)
    if release is None:
        pytest.skip(f"the history of the repository does not have {WITH_ARGS}")
    program = ("tests.durable.generated_values", str(runs(10_000, quick=500)))
    expected = release.run(*program, timeout_s=600).splitlines()
    assert THIS_VERSION.run(*program, timeout_s=600).splitlines() == expected
    # Equal errors would prove little about the bytes.
    assert sum("Error" in line for line in expected) < len(expected) / 5
