"""The bank of stored actors loses no payment when one of its two hosts is killed."""

import os
import subprocess
import sys

import pytest

from tests.examples.pages import REPOSITORY, blocks
from tests.examples.shell import commands

BANK = "python examples/bank_stored.py"
COMMANDS = [BANK]


@pytest.mark.full
@pytest.mark.system
def test_the_bank_prints_the_balances_that_the_manual_shows():
    (block,) = (each for each in blocks() if each.source.endswith("/test_bank_stored.py"))
    ended = subprocess.run(
        [sys.executable, "-W", "error", *BANK.split()[1:]],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONPATH": str(REPOSITORY)},
        capture_output=True,
        text=True,
        timeout=55,
        check=False,
    )
    assert (ended.returncode, ended.stdout) == (0, commands(block.text)[0].output), ended.stderr
    assert "Traceback" not in ended.stderr
