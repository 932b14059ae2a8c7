"""`examples/prime_pool.py` gets the whole result while a host is added and another is killed."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.examples.pages import REPOSITORY

pytestmark = [pytest.mark.system, pytest.mark.timeout(240)]


@pytest.mark.full
def test_all_primes_are_counted_and_both_hosts_take_part():
    with subprocess.Popen(
        [sys.executable, "-W", "error", "examples/prime_pool.py", "10000000"],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONPATH": str(REPOSITORY)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as example:
        try:
            printed, logged = example.communicate(timeout=200)
        finally:
            with suppress(ProcessLookupError):  # after a timeout, its hosts are left too
                os.killpg(example.pid, signal.SIGKILL)
    assert example.returncode == 0, logged
    assert "Traceback" not in logged
    *_, joined, killed, shares, result = printed.splitlines()
    assert (joined, killed) == ("second has joined: 4 workers", "first was killed: 2 workers")
    assert re.fullmatch(
        r"4000 ranges counted: \d+ by first, \d+ by second; [1-9]\d* asks retried", shares
    )
    assert result == "664,579 primes below 10,000,000"
