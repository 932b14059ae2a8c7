"""The bank of stored actors loses no payment when one of its two hosts is killed."""

import os
import subprocess
import sys

import pytest

from tests.examples.pages import REPOSITORY

PRINTED = """\
one host is killed
{'ada': 500, 'bob': 100, 'cyd': 100, 'dee': 100, 'eve': 100, 'fay': 100}
"""


@pytest.mark.full
@pytest.mark.system
def test_the_bank_ends_with_the_right_balances():
    ended = subprocess.run(
        [sys.executable, "-W", "error", "examples/bank_stored.py"],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONPATH": str(REPOSITORY)},
        capture_output=True,
        text=True,
        timeout=55,
        check=False,
    )
    assert (ended.returncode, ended.stdout) == (0, PRINTED), ended.stderr
    assert "Traceback" not in ended.stderr
